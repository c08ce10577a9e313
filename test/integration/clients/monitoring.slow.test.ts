/** The calls of clients and shared processes in metrics and the status. */
import { hostname } from "node:os";
import { expect, it, onTestFinished } from "vitest";
import { createNode, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { followerReadsOf, metricOf, sumOf } from "../node/support/metrics.ts";
import { QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { newClient, openCounts, startMembers } from "./members.ts";

const COUNT = 5;

async function scrape(nodes: readonly RaftKVNode[]): Promise<string> {
  return (await Promise.all(nodes.map((node) => node.metrics()))).join("");
}

it("members count a client's calls once, apart from their own", async () => {
  const { nodes, member, seeds } = await startMembers(3);
  const client = await newClient(seeds);
  const store = await openStore({ kv: client.kv });
  await store.set("text", "not a number");
  for (let at = 0; at < COUNT; at++) {
    await store.atomic().increment("a").increment("b").commit();
    await expect(store.increment("text")).rejects.toThrow();
    await store.get("a");
  }
  await expectCode(() => client.kv.query("nowhere", "a", "get"), "NO_SUCH_KEYSPACE");

  const own = await client.metrics();
  expect(sumOf(own, "transactions_total")).toBe(COUNT);
  expect(sumOf(own, "command_failures_total")).toBe(COUNT);
  expect(own).toContain('raftkv_query_failures_total{code="NO_SUCH_KEYSPACE"} 1\n');
  expect(sumOf(own, "command_duration_seconds_count")).toBeGreaterThan(0);
  expect(sumOf(own, "query_duration_seconds_count")).toBeGreaterThan(0);
  expect(metricOf(own, "transaction_duration_seconds_count")).toBe(COUNT);
  expect(metricOf(own, "local_read_ratio")).toBe(0);

  const shown = { kind: "client", host: hostname(), pid: process.pid, failures: COUNT + 1 };
  await expect
    .poll(async () => (await member.fleet.admin.status()).clients)
    .toMatchObject({ total: 1, shown: [shown] });
  // These reach the members only in the report that closing sends.
  for (let at = 0; at < COUNT; at++) await store.get("b");
  await client.close();
  await eventually("all reports", async () => {
    return sumOf(await scrape(nodes), "client_queries_total") === 2 * COUNT;
  });
  const text = await scrape(nodes);
  expect(sumOf(text, "client_commands_total")).toBe(COUNT + 1);
  expect(sumOf(text, "client_transactions_total")).toBe(COUNT);
  expect(sumOf(text, "client_command_failures_total")).toBe(COUNT);
  expect(sumOf(text, "client_transaction_duration_seconds_count")).toBe(COUNT);
  expect(sumOf(text, "failed_calls_total")).toBe(COUNT + 1);
  for (const name of ["transactions_total", "command_failures_total", "queries_total"])
    expect(sumOf(text, name), name).toBe(0);

  await member.kv.command("counts", "a", "add");
  for (const node of nodes) {
    expect(await node.fleet.admin.status()).toMatchObject({
      calls: { commands: COUNT + 2, queries: 2 * COUNT, transactions: COUNT, failures: COUNT + 1 },
      transactions: { commits: COUNT },
    });
  }
  await expect.poll(async () => (await member.fleet.admin.status()).clients?.total).toBe(0);
  await expectCode(() => client.metrics(), "CLOSED");
});

it("a client and its member show the share of local reads", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds, { localReads: true });
  const store = await openStore({ kv: client.kv });
  await store.set("a", 1);
  const own = await eventually("local reads", async () => {
    for (let at = 0; at < 100; at++) await store.get("a");
    const text = await client.metrics();
    return metricOf(text, "local_read_ratio") > 0 && text;
  });
  const queries = sumOf(own, "queries_total");
  const localReads = followerReadsOf(own, "store").local!;
  expect(metricOf(own, "local_read_ratio")).toBe(localReads / queries);
  await client.close();
  await eventually("the report", async () => {
    return sumOf(await member.metrics(), "client_queries_total") === queries;
  });
  expect(sumOf(await member.metrics(), "client_local_reads_total")).toBe(localReads);
});

it("failures during an outage reach the member when it is back", async () => {
  const { member, seeds } = await startMembers(1);
  const counts = await openCounts(await newClient(seeds));
  // An alert on a counter's increase needs a sample from before the first failure.
  expect(await member.metrics()).toContain(
    'raftkv_failed_calls_total{caller="clients",kind="query"} 0\n',
  );
  await member.close();
  const brief = { timeout: 50, retry: 0 };
  await expect(counts.command("a", "add", brief)).rejects.toThrow();
  await expect(counts.query("a", "get", brief)).rejects.toThrow();
  await member.fleet.activate("zone", { listen: seeds[0] });
  await openCounts(member);
  await eventually("the report", async () => {
    const text = await member.metrics();
    return ["command", "query"].every((kind) => sumOf(text, `client_${kind}_failures_total`) === 1);
  });
});

it("the member of a shared node counts the calls of all its processes", async () => {
  const dataDir = scratchDirectory();
  const nodes: RaftKVNode[] = [];
  onTestFinished(async () => {
    for (const node of nodes.reverse()) await node.close();
  });
  for (let at = 0; at < 2; at++) {
    const node = createNode({ ...QUICK, dataDir, shared: true, logger: null });
    nodes.push(node);
    await node.fleet.activate("zone");
    const counts = await openCounts(node);
    for (let call = 0; call < COUNT; call++) await counts.command("a", "add");
    // The first process is the member, and reads its replica once that has a lease.
    for (let call = 0; at === 0 && call < COUNT; call++) await counts.query("a", "get");
  }
  const { admin } = nodes[1]!.fleet;
  await eventually("reports", async () => {
    const { calls } = await admin.status();
    return calls?.commands === 2 * COUNT && calls.queries === COUNT;
  });
  expect((await admin.status()).clients?.shown).toContainEqual(
    expect.objectContaining({ kind: "shared", pid: process.pid, commands: COUNT }),
  );
  expect((await admin.status()).calls?.localReads).toBeGreaterThan(0);
});

it("failed listings and counts are query failures, but building the index is none", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const store = await openStore({ kv: client.kv });
  expect(await store.count({ prefix: "a" })).toBe(0);
  await member.close();
  const hasty = { timeout: 50, retry: 0 };
  const calls = [store.list(hasty), store.count(hasty), store.entries(hasty).next()];
  await Promise.all(calls.map((it) => expect(it).rejects.toMatchObject({ action: "retry" })));
  expect(sumOf(await client.metrics(), "query_failures_total")).toBe(3);
});

it("a failed check is a result, not a failed call", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const store = await openStore({ kv: client.kv });
  await store.set("text", "not a number");
  expect(await store.atomic().check("a", 1).increment("b").commit()).toEqual({ ok: false });
  expect(await store.atomic().increment("b", -1, { min: 0 }).commit()).toEqual({ ok: false });
  expect(await client.metrics()).not.toMatch(/^raftkv_failed_calls_total.* [^0]/m);
  await expectCode(() => store.atomic().increment("text").commit(), "COMMAND_FAILED");
  const own = await client.metrics();
  expect(sumOf(own, "failed_calls_total")).toBe(1);
  expect(sumOf(own, "transaction_failures_total")).toBe(3);
  await client.close();
  await expect.poll(async () => sumOf(await member.metrics(), "failed_calls_total")).toBe(1);
});

it.each(["leader", "follower"])("a %s without a quorum counts as no leader", async (role) => {
  const { nodes, member } = await startMembers(3);
  const { leader } = await eventually("three voters in every group", async () => {
    const groups = await member.fleet.admin.groups();
    const isReplicated = groups.every((it) => it.members.length === 3 && it.state === "ok");
    return isReplicated && groups.find(({ name }) => name === "counts_0");
  });
  const survivor = nodes.find(
    (node) => (coreOf(node).nodeName === leader) === (role === "leader"),
  )!;
  const withoutLeader = async () => metricOf(await survivor.metrics(), "groups_without_leader");
  await eventually("leaders", async () => (await withoutLeader()) === 0);
  const others = nodes.filter((node) => node !== survivor);
  await Promise.all(others.map((node) => node.close()));
  await eventually("the gauge", async () => (await withoutLeader()) === 3);
  const text = await survivor.metrics();
  expect(text).toContain('raftkv_groups{role="leader"} 0\n');
  expect(text).toContain('raftkv_groups{role="follower"} 3\n');
});

it("a store that only one member has opened is reported, until a client opens it", async () => {
  const { nodes, member, seeds } = await startMembers(4);
  const owner = nodes[3]!;
  await (await openStore({ kv: owner.kv })).set("a", 1);
  await eventually("three voters in every group", async () => {
    const groups = await member.fleet.admin.groups();
    return groups.every((it) => it.members.length === 3 && it.state === "ok");
  });
  // A busy machine may also be reported for a while, as a slow disk or network.
  await expect
    .poll(async () => (await member.fleet.admin.status()).problems)
    .toEqual([
      expect.stringMatching(/code of keyspace store: open it on more nodes, or once on a client/),
    ]);
  const { nodeId } = coreOf(owner);
  await owner.close();
  const withoutLeader = async () => sumOf(await scrape(nodes.slice(0, 3)), "groups_without_leader");
  await eventually("the gauge on both replicas", async () => {
    const { unreachableSince } = coreOf(member).fleet.nodes.get(nodeId)!;
    return unreachableSince !== null && (await withoutLeader()) >= 2;
  });
  const store = await openStore({ kv: (await newClient(seeds)).kv });
  expect(await store.get("a")).toBe(1);
  await eventually("leaders", async () => (await withoutLeader()) === 0);
});
