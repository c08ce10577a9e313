/** An empty node at the address of a cluster's only seed must not serve a second cluster. */
import { rmSync } from "node:fs";
import { expect, it, vi } from "vitest";
import type { NodeOptions, RaftKVError, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import type { TestableEngine } from "../../../../ts/replica/addon/engine-types.ts";
import { waitForView } from "../../dashboard/support/stream.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { cutOff } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

const OPTIONS = { ...QUICK_CLUSTER, heartbeatInterval: 250, electionTimeout: 1_000 };

const values: ValuePerKey<number, string, number, null, null, number> = {
  command: (_previous, _size, _key, value) => [null, 1, value, 1],
  query: (value) => [value, 1],
};

function start(options: NodeOptions) {
  return openNode({ ...OPTIONS, listen: "127.0.0.1:0", ...options });
}

function open({ kv }: RaftKVNode) {
  return kv.openKeyspace("values", values, null, { maxShards: 1 });
}

async function read(node: RaftKVNode) {
  return (await open(node)).query("key", null);
}

/** A cluster that stores 7, with a single seed. */
async function cluster() {
  const seeds = await freeAddresses(1);
  const atSeed = { seeds, listen: seeds[0] };
  const seed = await start({ ...atSeed, dataDir: scratchDirectory() });
  await (await open(seed)).command("key", 7);
  const others = (await freeAddresses(2)).map((listen) => ({
    listen,
    seeds,
    dataDir: scratchDirectory(),
  }));
  const survivors = await Promise.all(others.map(start));
  for (const node of survivors) await open(node);
  await eventually("all voters in every group", async () =>
    (await seed.fleet.admin.groups()).every(
      ({ members, state }) => members.length === 3 && state === "ok",
    ),
  );
  return { seed, survivors, others, seeds, atSeed };
}

/** Drops the calls that these nodes' hosts make to addresses, until the result is called. */
function silence(nodes: readonly RaftKVNode[]) {
  const spies = nodes.map((node) =>
    vi.spyOn(coreOf(node).calls, "callAddress").mockRejectedValue(new Error("cut off")),
  );
  return () => {
    for (const spy of spies) spy.mockRestore();
  };
}

/** Also keeps their engines from dialling a node that has stopped. */
function cutOffFromAddress(nodes: readonly RaftKVNode[], stopped: number) {
  for (const node of nodes) (coreOf(node).engine as TestableEngine).cutOff([stopped], []);
  return silence(nodes);
}

/** Starts a node, and returns once it has logged `expected`. Fails if it activates first. */
async function startWaiting(options: NodeOptions, expected: RegExp) {
  const logged = Promise.withResolvers<"waits">();
  const take = (line: string) => expected.test(line) && logged.resolve("waits");
  const logger = { debug: take, info: take, warn: take, error: take };
  const starting = start({ ...options, logger, logLevel: "info" });
  expect(await Promise.race([logged.promise, starting.then(() => "serves")])).toBe("waits");
  return { starting };
}

it.each(["left", "stopped"])("an empty node joins the cluster whose seed has %s", async (how) => {
  const { seed, atSeed } = await cluster();
  if (how === "left") await seed.fleet.deactivate();
  await seed.close();
  expect(await read(await start(atSeed))).toBe(7);
});

it("it joins without seeds too, as the cluster's first node may have started", async () => {
  const { seed, atSeed } = await cluster();
  await seed.close();
  expect(await read(await start({ listen: atSeed.listen }))).toBe(7);
});

it("it waits for survivors whose engines dial it while their hosts are silent", async () => {
  const { seed, survivors, atSeed } = await cluster();
  const resume = silence(survivors);
  await seed.close();
  // Skips their backoff, which can grow to a second.
  const redial = setInterval(() => cutOff(survivors[0] as RaftKVNode, []), 50);
  const waiting = startWaiting(atSeed, /has a member at this address/);
  const { starting } = await waiting.finally(() => clearInterval(redial));
  resume();
  expect(await read(await starting)).toBe(7);
});

it("it waits for a survivor that has no quorum, until it has one", async () => {
  const { seed, survivors, others, atSeed } = await cluster();
  const [first, second] = survivors as [RaftKVNode, RaftKVNode];
  await Promise.all([seed.close(), first.close(), second.close()]);
  const { starting: rejoining } = await startWaiting(others[0] as NodeOptions, /no connection/);
  const { starting } = await startWaiting(atSeed, /waiting to join the running cluster/);
  for (const node of await Promise.all([rejoining, start(others[1] as NodeOptions)]))
    await open(node);
  expect(await read(await starting)).toBe(7);
});

it("a cluster that was founded in an outage stops when the first returns, and keeps its data", async () => {
  const { seed, survivors, seeds, atSeed } = await cluster();
  const reconnect = cutOffFromAddress(survivors, coreOf(seed).nodeId);
  await seed.close();
  const options = [atSeed, { seeds }].map((it) => ({ ...it, dataDir: scratchDirectory() }));
  const second = await Promise.all(options.map(start));
  const handles = await Promise.all(second.map(open));
  // No node can know better at this point.
  expect(await handles[0]?.query("key", null)).toBeUndefined();
  await handles[0]?.command("key", 8);

  const warnings: RaftKVError[] = [];
  for (const { kv } of second) kv.events.on("warning", (warning) => warnings.push(warning));
  reconnect();
  const stops = () => warnings.filter(({ message }) => message.includes("founded by mistake"));
  await eventually("both nodes stop", () => stops().length === 2);
  const stopped = { code: "NOT_ACTIVE", message: expect.stringContaining("founded by mistake") };
  for (const handle of handles) {
    await expect(handle.query("key", null)).rejects.toMatchObject(stopped);
    await expect(handle.command("key", 9)).rejects.toMatchObject(stopped);
  }
  await Promise.all(second.map((node) => node.close()));
  for (const one of options)
    await expect(start(one)).rejects.toMatchObject({ ...stopped, code: "CLUSTER_MISMATCH" });
  expect(await read(await start(atSeed))).toBe(7);

  // The procedure of the manual.
  const elsewhere = await freeAddresses(2);
  const reopened = options.map(({ dataDir }, at) => {
    rmSync(`${dataDir}/shared/displaced`);
    return start({ dataDir, listen: elsewhere[at], seeds: elsewhere });
  });
  expect(await Promise.all((await Promise.all(reopened)).map(read))).toEqual([8, 8]);
});

it("a newer cluster cannot stop the older one whose founder returns to the seed address", async () => {
  const seeds = await freeAddresses(1);
  const atSeed = { seeds, listen: seeds[0] };
  const original = { ...atSeed, dataDir: scratchDirectory() };
  const first = await start(original);
  await (await open(first)).command("key", 7);
  await first.close();
  const founder = await start(atSeed);
  const newer = await start({ seeds });
  await founder.fleet.deactivate();
  await founder.close();
  const claim = vi.spyOn(coreOf(newer).cluster.displacement, "claim");
  const returned = await start(original);
  const claims = vi.spyOn(coreOf(returned).calls, "receive");
  await eventually("a claim", () =>
    claims.mock.calls.some(([{ body }]) => Buffer.from(body).includes("claimSeed")),
  );
  await Promise.allSettled(claim.mock.results.map(({ value }) => value));
  expect(await read(returned)).toBe(7);
});

it("an older cluster that is given the seeds of another stops nothing, and both report it", async () => {
  const dataDir = scratchDirectory();
  await (await start({ dataDir })).close();
  const seeds = await freeAddresses(1);
  const other = await start({ seeds, listen: seeds[0] });
  await (await open(other)).command("key", 7);
  expect(await other.metrics()).toMatch(/^\w+cluster_conflict 0/m);
  const stray = await start({ dataDir, seeds });
  const claim = vi.spyOn(coreOf(stray).cluster.displacement, "claim");
  await eventually("a chance to claim", () => claim.mock.settledResults.length > 1);
  await Promise.allSettled(claim.mock.results.map(({ value }) => value));
  for (const { fleet } of [stray, other]) {
    await eventually("the problem", async () =>
      (await fleet.admin.status()).problems.join().includes("two clusters have the same name"),
    );
    expect(await fleet.metrics()).toMatch(/^\w+cluster_conflict 1/m);
  }
  const { address } = await stray.fleet.dashboard({ port: 0 });
  await waitForView(address, ({ problems }) => /two clusters/.test(`${problems}`));
  expect(await read(other)).toBe(7);
});
