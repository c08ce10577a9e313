/** How long a large shard takes to split, merge and replicate, and how long calls wait meanwhile. */
import { setTimeout as sleep } from "node:timers/promises";
import { createNode, openStore, type RaftKVNode } from "raft-kv";
import { valuesOf } from "../contenders/contender.ts";
import { freePorts, LOOPBACK } from "../contenders/peers.ts";
import { MEMBERS, memberOptions } from "../contenders/serve.ts";
import { numberText, table } from "../headline/markdown.ts";
import { fillKeys, keyAt, VALUE_BYTES } from "../key-load.ts";
import { longestCall, type Operation } from "../loop.ts";
import { Member, STORE, startWithStore, until } from "../member-process.ts";
import { medianText } from "../output/markdown.ts";
import type { Extent, Workload } from "../suite.ts";

const CALLERS = 64;
/** How long the calls continue after a change, to cover its cleanup. */
const AFTER_MS = { full: 2000, quick: 500, tiny: 50 } as const;

interface Sample {
  readonly seconds: number;
  readonly longestMs: number;
}

async function measure(
  { fleet, kv }: RaftKVNode,
  members: readonly Member[],
  { name, keys, repeats }: Extent,
): Promise<Map<string, Sample[]>> {
  // A policy without limits leaves the shards as they are put.
  const store = await openStore({ kv, policy: { maxShards: 2 } });
  await fillKeys(store, keys);
  const value = valuesOf(VALUE_BYTES);
  const operation: Operation = (turn) => {
    const key = keyAt(Math.floor(Math.random() * keys));
    return turn % 2 === 0 ? store.set(key, value()) : store.get(key);
  };
  const samples = new Map<string, Sample[]>();
  const sample = async (label: string, change: () => Promise<unknown>) => {
    let seconds = 0;
    const longestMs = await longestCall(CALLERS, operation, async () => {
      const start = performance.now();
      await change();
      seconds = (performance.now() - start) / 1000;
      await sleep(AFTER_MS[name]);
    });
    samples.getOrInsert(label, []).push({ seconds, longestMs });
  };
  const lastShard = async () => (await kv.shards(STORE)).at(-1)?.name ?? "";
  for (let repeat = 0; repeat < repeats; repeat++) {
    await sample("A pause without a change", () => sleep(AFTER_MS[name]));
    await sample("A split", async () => fleet.admin.split(await lastShard()));
    await sample("The merge that undoes it", async () => fleet.admin.merge(await lastShard()));
  }
  await sample("Two members join and get replicas", async () => {
    await Promise.all(members.map(startWithStore));
    await until("three voters", async () => {
      return (await fleet.admin.shards(STORE)).every((it) => it.members.length === MEMBERS);
    });
  });
  return samples;
}

export const resharding: Workload = {
  name: "resharding",
  title: `Changes to a shard under ${CALLERS} callers`,
  async run({ directory, extent }) {
    const [own, ...others] = memberOptions(directory, await freePorts(MEMBERS), LOOPBACK);
    // As its own only seed, the first node founds the cluster alone.
    await using node = createNode({ ...own, seeds: own?.seeds?.slice(0, 1) });
    const members = others.map((options) => new Member(options));
    try {
      await node.fleet.activate("bench");
      await node.kv.init();
      const rows = [...(await measure(node, members, extent))].map(([label, samples]) => [
        label,
        medianText(
          samples.map((it) => it.seconds),
          "s",
        ),
        medianText(
          samples.map((it) => it.longestMs),
          "ms",
        ),
      ]);
      return table(
        [`A shard of ${numberText(extent.keys)} keys`, "Duration", "Longest call"],
        rows,
      );
    } finally {
      await Promise.all(members.map((member) => member.stop()));
    }
  },
};
