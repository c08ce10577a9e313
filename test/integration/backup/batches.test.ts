/** Backup chunks are batched as bandwidth allows, without loss or duplication. */
import { open } from "node:fs/promises";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { verifyBackup } from "../../../ts/backup/open.ts";
import type { BackupSource } from "../../../ts/backup/ports.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import { RaftKVError } from "../../../ts/base/errors.ts";
import {
  BACKUP_BATCH_BYTES,
  BACKUP_CALL_MS,
  BACKUP_PIECE_BYTES,
  HASH_END,
} from "../../../ts/base/limits.ts";
import { remoteOf } from "../admin/support/requests.ts";
import { expectCode } from "../node/support/errors.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";

const PIECES = 33;
const POLICY = { maxShards: 1 };
const place = () => join(scratchDirectory(), "backup");

/** Saves a range over a simulated link, and returns the number of chunks in each request. */
async function batchSizes(
  line: (pieces: number, left: number) => number,
  signal?: AbortSignal,
): Promise<number[]> {
  const piece = { count: 1, entries: new Uint8Array(BACKUP_PIECE_BYTES) };
  const keyspaces = [{ name: "kv", policy: POLICY, replicas: 1, shards: [] }];
  const range = { shard: "kv_0", start: 0, end: HASH_END, index: 1, at: "", node: "" };
  const asked: number[] = [];
  let [now, left] = [0, 0];
  using _ = vi.spyOn(performance, "now").mockImplementation(() => now);
  const source: BackupSource = {
    describe: async () => ({ clusterName: "shop", clusterId: null, keyspaces }),
    open: async () => {
      left = PIECES;
      return { ...range, reading: "", keys: left };
    },
    next: async (_reading, wanted = 1) => {
      const pieces = Math.min(left, wanted, BACKUP_BATCH_BYTES / BACKUP_PIECE_BYTES);
      asked.push(pieces);
      left -= pieces;
      now += line(pieces, left);
      return { ...piece, further: Array(pieces - 1).fill(piece), isLast: left === 0 };
    },
    close: async () => undefined,
  };
  const directory = place();
  await saveBackup(source, directory, { signal });
  expect(await verifyBackup(directory)).toMatchObject({ keys: PIECES });
  return asked;
}

test("requests large batches at high latency and small ones at low bandwidth", async () => {
  for (const wait of [40, 200]) expect(await batchSizes(() => wait)).toEqual([1, 2, 4, 8, 8, 8, 2]);
  expect(Math.max(...(await batchSizes((pieces) => 10 * pieces)))).toBe(2);
  const thin = await batchSizes((pieces) => 200 * pieces);
  // Only a probe distinguishes low bandwidth from high latency.
  expect(thin.filter((pieces) => pieces > 1)).toEqual([2, 2]);
});

test("one slow chunk does not make low bandwidth look like latency", async () => {
  const asked = await batchSizes((pieces, left) => (left === PIECES - 1 ? 2_000 : 200 * pieces));
  expect(Math.max(...asked.slice(3))).toBeLessThanOrEqual(2);
});

test("does not probe with two chunks if that could time out", async () => {
  const asked = await batchSizes((pieces) => {
    const took = 0.6 * BACKUP_CALL_MS * pieces;
    if (took > BACKUP_CALL_MS) throw new RaftKVError("TIMEOUT", "the node does not answer");
    return took;
  });
  expect(asked).toHaveLength(PIECES);
});

test("a signal aborts a backup even in its last batch", async () => {
  const caller = new AbortController();
  const line = (_pieces: number, left: number) => {
    if (left === 0) caller.abort();
    return 1;
  };
  await expectCode(() => batchSizes(line, caller.signal), "ABORTED");
});

test("files are written and read in batches", async () => {
  const handle = await open(import.meta.filename);
  await handle.close();
  using write = vi.spyOn(Object.getPrototypeOf(handle), "write");
  using read = vi.spyOn(Object.getPrototypeOf(handle), "read");
  await batchSizes(() => 1);
  // The last of each is for the manifest.
  expect([write.mock.calls.length, read.mock.calls.length]).toEqual([6, 6]);
});

test("bounded batches return the same chunks as single reads", async () => {
  const { fleet, kv } = await openNode({ admin: { port: 0 } });
  const values = await kv.openKeyspace("kv", mapModule, null, POLICY);
  for (let key = 0; key < 200; key++) await values.command(key, { set: "x".repeat(20_000) });
  const remote = remoteOf(fleet);
  const answers = async (pieces?: number) => {
    const { reading } = await remote.open({ name: "kv" }, 0);
    const all: Buffer[] = [];
    for (;;) {
      const next = await remote.next(reading, pieces);
      if (next === null) return all;
      all.push(Buffer.concat([next, ...(next.further ?? [])].map(({ entries }) => entries)));
      if (next.isLast) return all;
    }
  };
  const [single, batches] = [await answers(), await answers(Number.MAX_SAFE_INTEGER)];
  expect(Buffer.concat(batches).equals(Buffer.concat(single))).toBe(true);
  expect(batches.length).toBeLessThan(single.length);
  for (const { length } of batches) expect(length).toBeLessThan(BACKUP_BATCH_BYTES + 21_000);
});
