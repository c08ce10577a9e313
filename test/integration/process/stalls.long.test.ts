/**
 * Paused processes (SIGSTOP) and stalled event loops: a former leader never serves stale reads, and
 * a paused follower fails no calls.
 *
 * `RAFT_KV_TEST_SEED=1 npx vitest run test/integration/process/stalls.long.test.ts` repeats seed 1.
 */

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { SEED } from "../../../scripts/seed.mjs";
import type { GroupView, StatusView } from "../../../ts/admin/types.ts";
import { FLEET_NAME } from "../../../ts/cluster/placement/state.ts";
import { pick, seeded } from "../node/support/random.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import {
  checkCounts,
  type GroupInfo,
  type LoadReport,
  leaderOf,
  type ProcessNode,
  startCaller,
  startCounting,
  waitForProgress,
} from "./support/cluster.ts";
import { scratchDirectory } from "./support/programs.ts";

const ROUNDS = 3;
const KEYS = 20;
/** Queries queued while the process is paused. */
const WAITING_QUERIES = 20;
const ONE_SHARD = { maxShards: 1 };
const LOAD = { keyspace: "counts", clients: 16, keys: KEYS };
/** Retries for many election timeouts. */
const PATIENT = { timeout: 500, retry: 40, retryInterval: 100 };

function add(node: ProcessNode, key: string): Promise<number> {
  return node.call<number>("kv.command", "counts", key, { ballast: "" }, PATIENT);
}

function waitForLog(nodes: readonly ProcessNode[], text: string): Promise<boolean> {
  return eventually(`a line: ${text}`, async () => {
    const lines = await Promise.all(nodes.map((node) => node.call<string[]>("logged")));
    return lines.flat().some((line) => line.includes(text));
  });
}

it(
  `a paused leader serves no stale reads when it resumes, seed ${SEED}`,
  async () => {
    console.log(
      `repeat with: RAFT_KV_TEST_SEED=${SEED} npx vitest run test/integration/process/stalls.long.test.ts`,
    );
    const random = seeded(SEED);
    const nodes = await startCounting(3, ONE_SHARD);
    for (let round = 0; round < ROUNDS; round++) {
      const key = `key-${round}`;
      const old = await leaderOf(nodes, "counts_0");
      const others = nodes.filter((node) => node !== old);
      const writer = pick(random, others);
      expect(await add(writer, key)).toBe(1);
      expect(await old.call<number>("kv.query", "counts", key, "get")).toBe(1);
      old.signal("SIGSTOP");
      // Only another leader can have acknowledged this, after the old one's lease was over.
      expect(await add(writer, key)).toBe(2);
      const answers = Array.from({ length: WAITING_QUERIES }, () =>
        old.call<number>("kv.query", "counts", key, "get", PATIENT),
      );
      old.signal("SIGCONT");
      expect(await Promise.all(answers)).toEqual(new Array(WAITING_QUERIES).fill(2));
      expect(await add(old, key)).toBe(3);
      expect(await writer.call<number>("kv.query", "counts", key, "get", PATIENT)).toBe(3);
    }
  },
  ROUNDS * 30_000,
);

it("a leader with a stalled event loop is replaced without failing reads on other nodes", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const old = await leaderOf(nodes, "counts_0");
  const others = nodes.filter((node) => node !== old);
  expect(await add(old, "key")).toBe(1);
  const occupied = old.call("occupy", 12_000);
  for (const other of others) {
    expect(await other.call<number>("kv.query", "counts", "key", "get", PATIENT)).toBe(1);
  }
  // Its engine still responds to peers, and the stall lasts much longer than these reads.
  const newLeader = await leaderOf(others, "counts_0");
  expect(await add(newLeader, "key")).toBe(2);
  // The first transferee may not have won.
  await waitForLog(others, `from a node whose event loop is stalled node=${old.name}`);
  await occupied;
  await waitForLog([old], "the event loop was stalled");
  expect(await old.call<number>("kv.query", "counts", "key", "get", PATIENT)).toBe(2);
});

it("a node with repeated event loop stalls leads nothing until an explicit transfer", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const [held, other] = nodes as [ProcessNode, ProcessNode];
  const lead = () => other.call("admin", "transferLeader", "counts_0", held.name);
  const warnings = async () => (await other.call<StatusView>("admin", "status")).warnings.join();
  await lead();
  let count = 0;
  await eventually("others that lead", async () => {
    // Too short for the engine to transfer leadership.
    await held.call("occupy", 700);
    expect(await add(held, "key")).toBe(++count);
    const groups = await other.call<GroupView[]>("admin", "groups");
    return groups.every(({ leader }) => leader !== null && leader !== held.name);
  });
  await waitForLog([held], "repeated event loop stalls");
  await expect.poll(warnings).toContain(`node ${held.name} has repeated event loop stalls`);
  await lead();
  expect(await add(other, "key")).toBe(count + 1);
  await expect.poll(warnings).not.toContain(held.name);
});

it("new groups do not wait for a node with a stalled event loop", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const leader = await leaderOf(nodes, FLEET_NAME);
  const stalled = nodes.find((node) => node !== leader) as ProcessNode;
  // The stalled node is the preferred leader of a third of these groups.
  const names = Array.from({ length: 16 }, (_, at) => `counter-${at}`);
  const all = (call: (name: string) => Promise<unknown>) => Promise.all(names.map(call));
  await Promise.all(nodes.map((node) => all((name) => node.call("bindCounter", name))));
  const over = join(scratchDirectory(), "over");
  const occupied = stalled.call("occupyUntil", over);
  await all((name) => leader.call("addCounter", name, 3));
  const counts = (node: ProcessNode) => all((name) => node.call("fleet.command", name, 1, PATIENT));
  expect(await counts(leader)).toEqual(names.map(() => 1));
  writeFileSync(over, "");
  await occupied;
  await eventually("each group led by its first member", async () => {
    const groups = await stalled.call<GroupInfo[]>("groups");
    const led = groups.filter(({ leader, members }) => leader === members[0]);
    return names.every((name) => led.some((group) => group.name === name));
  });
  expect(await counts(stalled)).toEqual(names.map(() => 2));
});

it("a single node logs no leadership warning after a stall", async () => {
  const nodes = await startCounting(1, ONE_SHARD);
  const [alone] = nodes as [ProcessNode];
  // Keeps an event pending during the stall.
  const added = add(alone, "key");
  await alone.call("occupy", 3_000);
  expect(await added).toBe(1);
  // The engine polls for the end of a stall every 500 ms.
  await sleep(1_500);
  const lines = await alone.call<string[]>("logged");
  expect(lines.filter((line) => line.includes("was stalled"))).toEqual([]);
});

it("a paused leader's commands are neither lost nor duplicated", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const old = await leaderOf(nodes, "counts_0");
  const other = nodes.find((node) => node !== old) as ProcessNode;
  // The clients are paused with the leader, with calls in flight.
  await old.call("load", LOAD);
  await waitForProgress(old, 200);
  old.signal("SIGSTOP");
  await add(other, "other");
  old.signal("SIGCONT");
  await waitForProgress(old, 200);
  const report = await old.call<LoadReport>("stopLoad");
  for (const node of nodes) {
    expect(checkCounts(await node.call<number[]>("counts", "counts", KEYS), report)).toEqual([]);
  }
});

it("no call fails while a follower is paused", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const caller = await startCaller(nodes);
  const leader = await leaderOf(nodes, "counts_0");
  const follower = nodes.find((node) => node !== leader) as ProcessNode;
  await caller.call("load", LOAD);
  await waitForProgress(caller, 200);
  follower.signal("SIGSTOP");
  // Until the others have noticed, which takes longer than an election timeout.
  await eventually("an unreachable node", async () => {
    const missed = await leader.call<Record<string, string>>("fleet.unreachableNodes");
    return follower.name in missed;
  });
  await waitForProgress(caller, 200);
  follower.signal("SIGCONT");
  await waitForProgress(caller, 200);
  const report = await caller.call<LoadReport>("stopLoad");
  expect(report.errors).toEqual({});
  const counts = await follower.call<number[]>("counts", "counts", KEYS);
  expect(checkCounts(counts, report)).toEqual([]);
  await eventually("all nodes in reach", async () => {
    const missed = await leader.call<Record<string, string>>("fleet.unreachableNodes");
    return Object.keys(missed).length === 0;
  });
});

it("a node with a stalled event loop counts towards the quorum despite a large backlog", async () => {
  const nodes = await startCounting(3, ONE_SHARD);
  const stalled = await leaderOf(nodes, "counts_0");
  const [caller, other] = nodes.filter((node) => node !== stalled) as [ProcessNode, ProcessNode];
  const end = join(scratchDirectory(), "end");
  await other.kill();
  const occupied = stalled.call("occupyUntil", end);
  const callOptions = { ...PATIENT, timeout: 20_000 };
  // More than a stream handles at once.
  await caller.call("load", { ...LOAD, clients: 8, ballast: 5_000_000, callOptions });
  await waitForProgress(caller, 8);
  expect((await caller.call<LoadReport>("stopLoad")).errors).toEqual({});
  writeFileSync(end, "");
  await occupied;
});
