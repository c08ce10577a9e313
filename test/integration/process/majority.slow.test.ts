/**
 * One of three processes is paused (SIGSTOP) while another restarts. The two live ones form a
 * majority and must both serve promptly.
 */
import { expect, it } from "vitest";
import { leaderOf, type ProcessNode, startCounting } from "./support/cluster.ts";

const ONE_SHARD = { maxShards: 1 };
const PATIENT = { timeout: 500, retry: 60, retryInterval: 100 };
/** Many election timeouts, but less than the timeout for a paused node. */
const SERVED_MS_MAX = 4_000;

function add(node: ProcessNode): Promise<number> {
  return node.call<number>("kv.command", "counts", "key", { ballast: "" }, PATIENT);
}

/** Restarts one node while another is paused, and measures the time until calls succeed. */
async function disturb(restarted: ProcessNode, paused: ProcessNode, third: ProcessNode) {
  expect(await add(third)).toBe(1);
  await restarted.kill();
  paused.signal("SIGSTOP");
  restarted.start();
  await restarted.call("occupy", 0);
  const began = performance.now();
  const back = restarted.call("activate", restarted.zone);
  expect(await add(third)).toBe(2);
  const served = performance.now() - began;
  await back;
  await restarted.call("open", "counts", ONE_SHARD);
  expect(await add(restarted)).toBe(3);
  const servedByBoth = performance.now() - began;
  paused.signal("SIGCONT");
  expect(await add(paused)).toBe(4);
  return { served, servedByBoth };
}

it.each(["the leader", "a follower"])(
  "a cluster stays available while %s is paused and another node restarts",
  async (paused) => {
    const nodes = await startCounting(3, ONE_SHARD);
    const leader = await leaderOf(nodes, "counts_0");
    const [follower, third] = nodes.filter((node) => node !== leader) as [ProcessNode, ProcessNode];
    const times =
      paused === "the leader"
        ? await disturb(follower, leader, third)
        : await disturb(leader, follower, third);
    console.log(`${paused} stands still: ${JSON.stringify(times)}`);
    expect(times.served).toBeLessThan(SERVED_MS_MAX);
    expect(times.servedByBoth).toBeLessThan(SERVED_MS_MAX);
  },
);
