/** The tests that every `BackupStorage` must pass. */
import { randomBytes } from "node:crypto";
import { expect, onTestFinished, test } from "vitest";
import { isMissingObject } from "../../../../ts/backup/storage/errors.ts";
import { openStorage } from "../../../../ts/backup/storage/open.ts";
import type { BackupStorage } from "../../../../ts/backup/storage/storage.ts";
import { RaftKVError } from "../../../../ts/base/errors.ts";
import { expectCode } from "../../node/support/errors.ts";
import { collect } from "../../node/support/waiting.ts";

export const MIB = 1024 * 1024;

/** Opens a storage for the duration of the test. */
export async function storageAt(location: string): Promise<BackupStorage> {
  const storage = await openStorage(location);
  onTestFinished(() => storage.close());
  return storage;
}

export async function bytesOf(storage: BackupStorage, name: string): Promise<Buffer> {
  return Buffer.concat(await collect(storage.read(name)));
}

export async function namesIn(storage: BackupStorage, prefix = ""): Promise<string[]> {
  return (await collect(storage.list(prefix))).map(({ name }) => name).sort();
}

/** Yields `bytes` in parts of 1 MiB, and then calls `atEnd`. */
export async function* streamOf(bytes: Buffer, atEnd?: () => unknown): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes.length; at += MIB) yield bytes.subarray(at, at + MIB);
  await atEnd?.();
}

/** @param largeBytes - A size that takes several writes and reads. */
export function testStorage(newLocation: () => Promise<string>, largeBytes: number): void {
  const open = async () => storageAt(await newLocation());

  test("objects of any size round-trip, and can be replaced", async () => {
    const storage = await open();
    for (const size of [0, 1, 4 * MIB, largeBytes]) {
      const bytes = randomBytes(size);
      expect(await storage.write("whole", bytes)).toBe(true);
      expect(await storage.write("a/é +%/streamed", streamOf(bytes))).toBe(true);
      for (const name of ["whole", "a/é +%/streamed"])
        expect((await bytesOf(storage, name)).equals(bytes)).toBe(true);
    }
    expect(await namesIn(storage)).toEqual(["a/é +%/streamed", "whole"]);
  });

  test("a listing is recursive, and removal ignores missing objects", async () => {
    const storage = await open();
    expect(await namesIn(storage)).toEqual([]);
    for (const name of ["a/b/c", "a/bc", "a/d", "ab"]) await storage.write(name, Buffer.from(name));
    expect(await namesIn(storage, "a/")).toEqual(["a/b/c", "a/bc", "a/d"]);
    expect(await namesIn(storage, "a/b")).toEqual(["a/b/c", "a/bc"]);
    expect(await collect(storage.list("ab"))).toEqual([{ name: "ab", bytes: 2 }]);
    await storage.remove(["a/b/c", "never/written", "ab"]);
    expect(await namesIn(storage)).toEqual(["a/bc", "a/d"]);
    const error = await expectCode(() => bytesOf(storage, "a/b/c"), "BACKUP_DAMAGED");
    expect(error.message).toContain(`${storage.locate("a/b/c")} is missing`);
    expect(isMissingObject(error)).toBe(true);
  });

  test("exactly one of concurrent conditional writes succeeds", async () => {
    const storage = await open();
    const write = (_: unknown, at: number) =>
      storage.write("a/b", Buffer.of(at), { ifAbsent: true });
    const written = await Promise.all(Array.from({ length: 8 }, write));
    expect(written.filter(Boolean)).toHaveLength(1);
    const large = streamOf(Buffer.alloc(largeBytes));
    expect(await storage.write("a/b", large, { ifAbsent: true })).toBe(false);
    expect([...(await bytesOf(storage, "a/b"))]).toEqual([written.indexOf(true)]);
  });

  test("an unfinished, failed or aborted write is never visible", async () => {
    const storage = await open();
    const bytes = Buffer.alloc(largeBytes);
    const failing = streamOf(bytes, async () => {
      expect(await namesIn(storage)).toEqual([]);
      throw new RaftKVError("NO_LEADER", "the leader is gone");
    });
    await expectCode(() => storage.write("name", failing), "NO_LEADER");
    const ending = new AbortController();
    const aborting = streamOf(bytes, () => ending.abort());
    await expectCode(() => storage.write("name", aborting, { signal: ending.signal }), "ABORTED");
    expect(await namesIn(storage)).toEqual([]);
  });
}
