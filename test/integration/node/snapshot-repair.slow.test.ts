/** Repair at startup of the snapshots of the fleet, the directory and legacy groups. */
import { readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { OWN_CALL } from "../../../ts/calls/call.ts";
import { FOR_HOSTS, groupRoute } from "../../../ts/calls/write/requests.ts";
import {
  createNode,
  type DataModule,
  type NodeOptions,
  type RaftKVNode,
} from "../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "./support/cluster.ts";
import { coreOf, replicaOf } from "./support/internals.ts";
import { runOnLegacyGroups } from "./support/legacy-groups.ts";
import { scratchDirectory } from "./support/nodes.ts";
import { waitForPlacement } from "./support/placement.ts";
import { eventually } from "./support/waiting.ts";

runOnLegacyGroups();

const [FLEET, DIRECTORY, GROUP] = ["RaftFleet.Fleet", "RaftKV.Keyspaces", "counts"];
const PATIENT = { retry: 20 };

const counts: DataModule<number[], null, number[], null, number> = {
  init: () => Array(2_000).fill(0),
  command: (before) => {
    const after = before.map((count) => count + 1);
    return [after, after];
  },
  query: ({ length }) => length,
};

/** Increments all counts, and returns the distinct results. */
async function add({ fleet }: RaftKVNode): Promise<Set<number>> {
  return new Set((await fleet.command(GROUP, null, PATIENT)) as number[]);
}

function corrupt(file: string): void {
  writeFileSync(file, readFileSync(file).fill(1, 200, 220));
}

function truncate(file: string): void {
  truncateSync(file, statSync(file).size >> 1);
}

/** Starts three nodes. The first writes snapshots of these groups while it is still alone. */
async function clusterWithSnapshots(names: readonly string[], more: NodeOptions = {}) {
  const addresses = await freeAddresses(3);
  const directories = addresses.map(() => scratchDirectory());
  const open = async (at: number, seeds = addresses.slice(0, 1)): Promise<RaftKVNode> => {
    const [dataDir, listen] = [directories[at]!, addresses[at]!];
    const node = createNode({ ...QUICK_CLUSTER, ...more, dataDir, listen, seeds, logger: null });
    onTestFinished(() => node.close());
    await node.fleet.activate("zone");
    await node.kv.init();
    await node.fleet.bindGroupModule(GROUP, counts);
    if (coreOf(node).group(GROUP) === undefined)
      await node.fleet.addConsensusGroup(GROUP, 3, { module: counts });
    await node.fleet.query(GROUP, null, { retry: 6 });
    return node;
  };
  const first = await open(0);
  await add(first);
  const groups = names.map((name) => replicaOf(first, name).group);
  const files = (at: number): string[] => {
    const folder = join(directories[at]!, "snapshots");
    const found = readdirSync(folder).filter((name) => name.endsWith(".snapshot"));
    return found.map((name) => join(folder, name));
  };
  const writeSnapshots = async (node: RaftKVNode): Promise<void> => {
    const { client, engine } = coreOf(node);
    const ballast = { ballast: "x".repeat(500_000) };
    for (const group of groups) {
      const before = engine.statistics().snapshots;
      while (engine.statistics().snapshots === before)
        await client.command(groupRoute(group), FOR_HOSTS, ballast, OWN_CALL);
    }
  };
  await writeSnapshots(first);
  const nodes = [first, await open(1), await open(2)];
  await waitForPlacement(nodes);
  return { nodes, groups, open, files, writeSnapshots };
}

it("repairs corrupt, truncated and missing snapshots on a founder without seeds", async () => {
  const { nodes, groups, open, files } = await clusterWithSnapshots([FLEET, DIRECTORY, GROUP]);
  let node = nodes[0]!;
  const { cluster, node: id } = coreOf(node).engine.identity();
  let count = 1;
  for (const harm of [corrupt, truncate, rmSync]) {
    await node.close();
    expect(files(0)).toHaveLength(3);
    for (const file of files(0)) harm(file);
    expect(await add(nodes[1]!)).toEqual(new Set([++count]));
    node = await open(0, []);
    const { engine } = coreOf(node);
    expect(engine.identity()).toMatchObject({ cluster, node: id });
    expect(await add(node)).toEqual(new Set([++count]));
    await eventually("equal replicas", async () => (await node.fleet.admin.verify()).verified);
    for (const group of groups) expect(await engine.scrub(group)).toBe(true);
  }
});

it("accepts a snapshot that is ahead of the local log", async () => {
  const { nodes, open, files, writeSnapshots } = await clusterWithSnapshots([FLEET, GROUP]);
  await nodes[0]!.close();
  files(0).forEach(truncate);
  await add(nodes[1]!);
  await writeSnapshots(nodes[1]!);
  const node = await open(0);
  await nodes[2]!.close();
  expect(await add(node)).toEqual(new Set([3]));
});

it("repairs a majority from the last intact replica after a full restart", async () => {
  const { nodes, open, files, writeSnapshots } = await clusterWithSnapshots([FLEET, DIRECTORY]);
  await writeSnapshots(nodes[1]!);
  await waitForPlacement(nodes);
  await Promise.all(nodes.map((node) => node.close()));
  [0, 1].flatMap(files).forEach(corrupt);
  const [node] = await Promise.all([open(0), open(1), open(2)]);
  expect(await add(node)).toEqual(new Set([2]));
});

it("rejoins a cluster that removed the node while it was down", async () => {
  const options = { nodePurgeFailureTimeWindow: 2_000 };
  const { nodes, open, files } = await clusterWithSnapshots([FLEET, DIRECTORY, GROUP], options);
  const survivors = nodes.slice(1);
  await nodes[0]!.close();
  files(0).forEach(truncate);
  await eventually("the removal", () => coreOf(survivors[0]!).fleet.nodes.size === 2);
  await waitForPlacement(survivors);
  const node = await open(0);
  expect(await add(node)).toEqual(new Set([2]));
  await waitForPlacement([node, ...survivors]);
});

it.each([FLEET, DIRECTORY, GROUP])(
  "keeps the files if no replica of %s is intact",
  async (name) => {
    const { nodes, open, files, writeSnapshots } = await clusterWithSnapshots([name]);
    for (const at of [1, 2]) if (files(at).length === 0) await writeSnapshots(nodes[at]!);
    await Promise.all(nodes.map((node) => node.close()));
    const all = () => [0, 1, 2].flatMap(files);
    const contents = () => all().map((file) => [file, readFileSync(file, "hex")]);
    all().forEach(truncate);
    const before = contents();
    const failure = { reason: { code: "DATA_CORRUPTED" } };
    const results = await Promise.allSettled([open(0), open(1), open(2)]);
    expect(results).toMatchObject([failure, failure, failure]);
    expect(contents()).toEqual(before);
  },
);
