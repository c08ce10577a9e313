/** Backup storage in a directory. */
import { execFileSync } from "node:child_process";
import { closeSync, openSync, readdirSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { FILE_CALL_MS_MAX } from "../../../ts/backup/storage/file-calls.ts";
import { needsUnix } from "../../platform.ts";
import { expectCode } from "../node/support/errors.ts";
import { scratchDirectory } from "../process/support/programs.ts";
import { bytesOf, MIB, namesIn, storageAt, testStorage } from "./support/storage-contract.ts";

testStorage(async () => join(scratchDirectory(), "new", "storage"), 2 * MIB + 1);

test("only the owner can read the objects", async (context) => {
  needsUnix(context, "file modes");
  const root = join(scratchDirectory(), "storage");
  await (await storageAt(root)).write("a/b", Buffer.of(1));
  const modes = ["", "a", "a/b"].map((name) => statSync(join(root, name)).mode & 0o777);
  expect(modes).toEqual([0o700, 0o700, 0o600]);
});

test("empty folders and the partial files of a crash do not pile up", async () => {
  const root = scratchDirectory();
  const storage = await storageAt(root);
  await storage.write("a/b/c", Buffer.of(1));
  for (const name of ["crashed", "running"]) writeFileSync(join(root, ".partial", name), "");
  utimesSync(join(root, ".partial", "crashed"), 0, 0);
  await storage.write("d", Buffer.of(1));
  await storage.remove(["a/b/c"]);
  expect(await namesIn(storage)).toEqual(["d"]);
  const left = readdirSync(root, { recursive: true }).sort();
  expect(left).toEqual([".partial", join(".partial", "running"), "d"]);
});

test("a hung directory holds only one thread", async (context) => {
  needsUnix(context, "named pipes");
  const root = scratchDirectory();
  // Opening a pipe without a writer blocks a thread, as a lost network mount does.
  const pipe = join(root, "pipe");
  execFileSync("mkfifo", [pipe]);
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const read = () =>
    expectCode(async () => bytesOf(await storageAt(root), "pipe"), "BACKUP_FAILED");
  const reads = Promise.all(Array.from({ length: 8 }, read));
  await vi.advanceTimersByTimeAsync(2 * FILE_CALL_MS_MAX);
  vi.useRealTimers();
  await reads;
  expect((await read()).message).toContain("Check the disk or the mount");
  expect(await (await storageAt(scratchDirectory())).write("other", Buffer.of(1))).toBe(true);

  const writer = openSync(pipe, "r+");
  onTestFinished(() => closeSync(writer));
  const storage = await storageAt(root);
  await expect.poll(() => storage.write("again", Buffer.of(1))).toBe(true);
});

test("the files that macOS and Windows add to a folder are no objects", async () => {
  const root = scratchDirectory();
  const storage = await storageAt(root);
  await storage.write("a/b", Buffer.of(1));
  for (const name of [".DS_Store", "a/.DS_Store", "desktop.ini"])
    writeFileSync(join(root, name), "");
  expect(await namesIn(storage)).toEqual(["a/b"]);
});
