/**
 * Of three processes one stands still (SIGSTOP) while another is started anew: the two that live are a
 * majority, and serve within moments, each of them.
 */
import { expect, it } from "vitest";
import { leaderOf, type ProcessNode, startCounting } from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };
const PATIENT = { timeout: 500, retry: 60, retryInterval: 100 };
/** Many times what an election takes, and less than a node that stands still is waited for. */
const SERVED_MS_MAX = 4_000;

function add(node: ProcessNode): Promise<number> {
  return node.call<number>("kv.command", "counts", "key", { ballast: "" }, PATIENT);
}

/** Has one node started anew while another stands still; says when they served who live. */
async function disturb(anew: ProcessNode, still: ProcessNode, third: ProcessNode) {
  expect(await add(third)).toBe(1);
  await anew.kill();
  still.signal("SIGSTOP");
  anew.start();
  await anew.call("occupy", 0);
  const began = performance.now();
  const back = anew.call("activate", anew.zone);
  expect(await add(third)).toBe(2);
  const served = performance.now() - began;
  await back;
  await anew.call("open", "counts", ONE_SHARD);
  expect(await add(anew)).toBe(3);
  const servedByBoth = performance.now() - began;
  still.signal("SIGCONT");
  expect(await add(still)).toBe(4);
  return { served, servedByBoth };
}

it.each(["the leader", "a follower"])(
  "serves while %s stands still and another is started anew",
  async (still) => {
    const nodes = await startCounting(3, ONE_SHARD);
    const leader = await leaderOf(nodes, "counts_0");
    const [follower, third] = nodes.filter((node) => node !== leader) as [ProcessNode, ProcessNode];
    const times =
      still === "the leader"
        ? await disturb(follower, leader, third)
        : await disturb(leader, follower, third);
    console.log(`${still} stands still: ${JSON.stringify(times)}`);
    expect(times.served).toBeLessThan(SERVED_MS_MAX);
    expect(times.servedByBoth).toBeLessThan(SERVED_MS_MAX);
  },
);
