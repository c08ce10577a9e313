/** Backup storage in a directory. */
import { readdirSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { scratchDirectory } from "../process/support/programs.ts";
import { MIB, namesIn, storageAt, testStorage } from "./support/storage-contract.ts";

testStorage(async () => join(scratchDirectory(), "new", "storage"), 2 * MIB + 1);

test.skipIf(process.platform === "win32")("only the owner can read the objects", async () => {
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
