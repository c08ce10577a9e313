/** Legacy shards convert before they serve, whatever state they were left in. */
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { RangeTransfer } from "../../../ts/cluster/resharding/transfer.ts";
import { connect, type RaftKVNode } from "../../../ts/index.ts";
import { openNode, scratchDirectory } from "../../integration/node/support/nodes.ts";
import { collect, shardNames } from "../../integration/node/support/waiting.ts";
import { convertWithKills } from "./kills.ts";
import { COUNT, contents, SPLIT_KEYS, values } from "./program.mjs";
import { unpackSample } from "./samples.mjs";

const [OLDEST, UNCONVERTED] = ["format-2.json.gz", "unconverted-0.4.0.json.br"];
const HASTY = { timeout: 100, retry: 0 };
const PATIENT = { timeout: 60_000 };

/** Stalls all copies until the returned function is called. */
function holdCopies(): () => void {
  let release = () => {};
  const promise = new Promise<void>((resolve) => {
    release = resolve;
  });
  const { copy } = RangeTransfer.prototype;
  const spy = vi.spyOn(RangeTransfer.prototype, "copy");
  spy.mockImplementation(function (this: RangeTransfer) {
    return promise.then(() => copy.call(this));
  });
  onTestFinished(() => spy.mockRestore());
  return release;
}

/** A node of 0.1.0 whose keyspace "counts" is converting, and a client of it. */
async function converting() {
  const release = holdCopies();
  const dataDir = unpackSample(OLDEST, scratchDirectory());
  const node = await openNode({ dataDir, listen: "127.0.0.1:0" });
  const counts = await node.kv.bindKeyspace("counts", values);
  const seeds = (await node.fleet.admin.nodes()).map(({ address }) => `${address}`);
  const client = await connect({ seeds, logger: null });
  onTestFinished(() => client.close());
  return { node, counts, client, release };
}

async function checkValues({ kv }: RaftKVNode): Promise<void> {
  const keyspace = await kv.openKeyspace("values", values, null, { maxShards: 12 });
  for (const [key, value] of contents) expect(await keyspace.query(key, null)).toEqual(value);
  expect(await collect(keyspace.keys())).toHaveLength(contents.length);
}

async function checkIntegers({ kv }: RaftKVNode, name: string): Promise<void> {
  const keyspace = await kv.openKeyspace(name, values, null, { maxShards: 8 });
  expect((await kv.shards(name)).filter((shard) => !shard.name.endsWith("b"))).toEqual([]);
  const integers = Array.from({ length: SPLIT_KEYS }, (_, key) => key);
  expect(await Promise.all(integers.map((key) => keyspace.query(key, null)))).toEqual(integers);
}

it("calls that time out during a conversion name it, and have no effect", async () => {
  const { node, counts, client, release } = await converting();
  const calls = [
    counts.command(0, { add: 1 }, HASTY),
    counts.command(0, { add: 1 }, HASTY),
    counts.query(0, null, HASTY),
    counts.query(0, null, { ...HASTY, consistency: "stale" }),
    counts.commandOnAllKeys({ add: 1 }, HASTY),
    node.kv.atomic().command(counts, 0, { add: 1 }).commit({ timeout: 3_000 }),
    client.kv.command("counts", 0, { add: 1 }, HASTY),
    client.kv.query("counts", 0, null, HASTY),
  ];
  const reason = {
    code: "SHARD_TRANSITION_TIMEOUT",
    outcome: "not applied",
    message: expect.stringMatching(/0\.1\.0 created has yet to convert.* open on a majority/),
  };
  expect(await Promise.allSettled(calls)).toMatchObject(calls.map(() => ({ reason })));
  release();
  expect(await counts.query(0, null, PATIENT)).toBe(COUNT);
});

it("calls wait for a conversion, and then run in order with all features", async () => {
  const { node, counts, client, release } = await converting();
  const { kv, fleet } = node;
  const seen: unknown[] = [];
  const hook = { onCommandCommitted: (...[, , key]: unknown[]) => void seen.push(key) };
  const backup = join(scratchDirectory(), "backup");
  const watch = counts.watch({ keys: [2], present: true })[Symbol.asyncIterator]();
  const calls = [
    kv.openKeyspace("counts", values, hook, { maxShards: 1 }, { ordered: true }).then(() => "open"),
    ...[1, 2, 3].map((id) => counts.command(0, { add: 1 }, { ...PATIENT, id: `${id}` })),
    client.kv.command("counts", 1, { add: 1 }, PATIENT),
    counts.query(2, null, PATIENT),
    kv.atomic().command(counts, "new", { add: 5 }).commit(PATIENT),
    collect(counts.keys()),
    fleet.admin.backup(backup, { keyspaces: ["counts"] }).then(({ keys }) => keys >= 3),
    watch.next().then(({ value }) => value),
  ];
  const hasSettled = vi.fn();
  Promise.race(calls).then(hasSettled, hasSettled);
  await expect(counts.query(0, null, { ...HASTY, timeout: 1_000 })).rejects.toThrow(/convert/);
  expect(hasSettled).not.toHaveBeenCalled();
  release();
  expect(await Promise.all(calls)).toMatchObject([
    ...["open", COUNT + 1, COUNT + 2, COUNT + 3, COUNT + 1, COUNT, [5]],
    ...[expect.arrayContaining([0, 1, 2]), true, { key: 2, after: COUNT }],
  ]);
  await watch.return?.();
  expect(seen.sort()).toEqual([0, 0, 0, 1, "new"]);
  expect(await shardNames(node, "counts")).toEqual(["counts_0b"]);
});

it("a restore waits for a conversion", async () => {
  const source = await openNode();
  const written = await source.kv.openKeyspace("counts", values, null, { maxShards: 1 });
  await written.command("restored", { set: 1 });
  const backup = join(scratchDirectory(), "backup");
  await source.fleet.admin.backup(backup);
  const { node, counts, release } = await converting();
  const hasSettled = vi.fn();
  const restoring = node.fleet.admin.restore(backup, { overwrite: true }).finally(hasSettled);
  await expect(counts.query(0, null, { ...HASTY, timeout: 2_000 })).rejects.toThrow(/convert/);
  expect(hasSettled).not.toHaveBeenCalled();
  release();
  await restoring;
  expect([await counts.query("restored", null), await counts.query(0, null)]).toEqual([1, COUNT]);
});

it("the keyspaces that 0.4.0 left unconverted convert as each is opened", async () => {
  const node = await openNode({ dataDir: unpackSample(UNCONVERTED, scratchDirectory()) });
  const { transfers } = await node.fleet.admin.status();
  expect(transfers.map(({ kind }) => kind).sort()).toEqual([...Array(7).fill("convert"), "merge"]);
  const unbound = node.kv.query("values", 0, null);
  await expect(unbound).rejects.toMatchObject({ code: "MODULE_NOT_BOUND" });
  await checkValues(node);
  for (const name of ["split", "unopened"]) await checkIntegers(node, name);
});

it.each([
  [OLDEST, ["values", "counts"]],
  [UNCONVERTED, ["values", "counts", "split"]],
])("%s loses nothing if its node is killed at every step", async (sample, keyspaces) => {
  const dataDir = unpackSample(sample, scratchDirectory());
  const { points, checkCounts } = await convertWithKills([{ dataDir }], keyspaces);
  const node = await openNode({ dataDir });
  await checkValues(node);
  await node.kv.bindKeyspace("counts", values);
  await checkCounts(node);
  if (sample === OLDEST) return;
  expect(points).toEqual(expect.arrayContaining(["merge handOver", "merge removeGroup"]));
  await checkIntegers(node, "split");
});
