/** A cluster whose only shard handles at most 1,000 calls per second. */
import type { RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { waitForPlacement } from "../../../integration/node/support/placement.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

export const PATIENT = { timeout: 60_000 };
export const HASTY = { timeout: 1_000, retry: 0 };
export const LONG_RESULT = "x".repeat(1_000_000);

/** Starts nodes with one shard of counters. Commands are slow until one is not "add". */
export async function start(count = 3) {
  const seen = { isSlow: true, slowRuns: 0, longRuns: 0, inTurn: 0, mostInTurn: 0 };
  const work = () => {
    if (seen.inTurn++ === 0) setImmediate(() => Object.assign(seen, { inTurn: 0 }));
    seen.mostInTurn = Math.max(seen.mostInTurn, seen.inTurn);
    seen.slowRuns++;
    for (const end = performance.now() + 1; performance.now() < end;);
  };
  // A number is the time of an alarm, or how many milliseconds a query takes.
  const counters: ValuePerKey<
    number,
    number,
    "add" | "hurry" | "tell" | number,
    number | string,
    number | null,
    number
  > = {
    command(count = 0, _size, _key, what, context) {
      seen.isSlow &&= what === "add";
      if (seen.isSlow) work();
      if (typeof what === "number") context.alarms = { due: what };
      if (what === "tell") seen.longRuns++;
      return [what === "tell" ? LONG_RESULT : count + 1, 1, count + 1, 1];
    },
    alarm(count) {
      work();
      return [count, 1, count, 1];
    },
    query(count, _size, _key, milliseconds) {
      for (let left = milliseconds ?? 0; left > 0; left--) work();
      return [count, 1];
    },
  };
  const { nodes } = await startCluster(count, { electionTimeout: 3_000 });
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes) await kv.openKeyspace("kv", counters, null, { maxShards: 1 });
  await waitForPlacement(nodes);
  const group = coreOf(nodes[0]!).group("kv_0")!.id;
  const leads = (node: RaftKVNode) => coreOf(node).host.replica(group)?.leading === true;
  await eventually("one to lead", () => nodes.some(leads));
  const [follower, other] = nodes.filter((node) => !leads(node)) as [RaftKVNode, RaftKVNode];
  return { nodes, leader: nodes.find(leads)!, follower, other, group, seen, counters };
}
