/** Planned departures and rolling restarts under load fail no calls. */
import { expect, it } from "vitest";
import { eventually } from "../node/support/waiting.ts";
import {
  checkCounts,
  type LoadReport,
  leaderOf,
  type ProcessNode,
  startCaller,
  startCounting,
  waitForProgress,
  waitForReplication,
} from "./support/cluster.ts";

const KEYS = 40;
const ONE_SHARD = { maxShards: 1 };
const LOAD = { keyspace: "counts", clients: 32, keys: KEYS };

async function pause(caller: ProcessNode): Promise<string> {
  const { longestPauseOfKey } = await caller.call<LoadReport>("progress");
  return `a key waited at most ${longestPauseOfKey.toFixed(0)} ms`;
}

it("no call fails while nodes leave and rejoin in turn", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const caller = await startCaller(nodes);
  await caller.call("load", LOAD);
  await waitForProgress(caller, 500);
  for (const role of ["leader", "follower"]) {
    const leader = await leaderOf(nodes, "counts_0");
    const leaving = role === "leader" ? leader : nodes.find((node) => node !== leader);
    if (leaving === undefined) throw new Error("there is no such node");
    await caller.call("resetPauses");
    await leaving.call("fleet.deactivate");
    console.log(`the ${role} has left: ${await pause(caller)}`);
    const active = await caller.call<Record<string, string[]>>("fleet.activeNodes");
    expect(Object.values(active).flat()).not.toContain(leaving.name);
    await waitForProgress(caller, 500);
    await caller.call("resetPauses");
    expect(await leaving.call("activate", leaving.zone)).toBe(leaving.name);
    await leaving.call("open", "counts", ONE_SHARD);
    await waitForReplication(nodes, 3);
    console.log(`and is back: ${await pause(caller)}`);
    await waitForProgress(caller, 500);
  }
  const report = await caller.call<LoadReport>("stopLoad");
  expect(report.errors).toEqual({});
  for (const node of nodes) {
    expect(checkCounts(await node.call<number[]>("counts", "counts", KEYS), report)).toEqual([]);
  }
});

it("no call fails during a rolling restart", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const caller = await startCaller(nodes);
  await caller.call("load", LOAD);
  await waitForProgress(caller, 500);
  for (const node of nodes) {
    const role = (await leaderOf(nodes, "counts_0")) === node ? "leader" : "follower";
    await caller.call("resetPauses");
    await node.call("close");
    await node.kill();
    await waitForProgress(caller, 500);
    await node.activate();
    await node.call("open", "counts", ONE_SHARD);
    console.log(`a ${role} was restarted: ${await pause(caller)}`);
    // Wait until this node is a full member again before restarting the next.
    await eventually("all nodes in reach", async () => {
      const missed = await caller.call<Record<string, string>>("fleet.unreachableNodes");
      return Object.keys(missed).length === 0;
    });
    await waitForReplication(nodes, 3);
  }
  const report = await caller.call<LoadReport>("stopLoad");
  expect(report.errors).toEqual({});
  for (const node of nodes) {
    expect(checkCounts(await node.call<number[]>("counts", "counts", KEYS), report)).toEqual([]);
  }
});
