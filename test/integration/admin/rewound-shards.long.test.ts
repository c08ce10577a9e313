import { expect, it, vi } from "vitest";
import { WorkflowSteps } from "../../../ts/cluster/resharding/steps.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { coreOf } from "../node/support/internals.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually } from "../node/support/waiting.ts";
import { backupPath, getAll, KEYS, opened, setAll, UPPER } from "./support/backup-fixtures.ts";

/**
 * A cluster recovered from a replica of its first shard that missed an operation and all later
 * commands.
 */
async function rewound<T>(
  shards: 1 | 2,
  earlier: string,
  missed: (node: RaftKVNode) => Promise<T>,
) {
  const { nodes } = await startCluster(5, { logger: null }, scratchDirectory);
  await waitForActiveNodes(nodes, 5);
  await Promise.all(nodes.map((node) => node.kv.init()));
  for (const node of nodes) await opened(node);
  const [first] = nodes as [RaftKVNode];
  if (shards === 2) await first.fleet.admin.split("kv_0");
  await waitForPlacement(nodes);
  await setAll(first, "oldest");
  await first.fleet.admin.backup(earlier);
  await setAll(first, "old");
  expect((await first.fleet.admin.verify()).verified).toBe(true);
  const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
  const [lagging = "", ...lostNodes] = (await first.kv.shards("kv"))[0]?.members ?? [];
  const named = (name: string) => nodes[names.indexOf(name)] as RaftKVNode;
  const survivor = named(names.find((it) => it !== lagging && !lostNodes.includes(it)) ?? "");
  const { admin } = survivor.fleet;
  await named(lagging).fleet.close();
  await eventually("it to be missed", async () =>
    [...coreOf(survivor).fleet.nodes.values()].some(
      ({ unreachableSince }) => unreachableSince !== null,
    ),
  );
  const result = await missed(survivor);
  await setAll(survivor, "new");
  await admin.verify();
  await Promise.all(lostNodes.map((name) => named(name).close()));
  const back = named(lagging)
    .fleet.activate("abc"[names.indexOf(lagging) % 3] as string)
    .then(async () => {
      await named(lagging).kv.init();
    });
  await eventually("a recovery", async () => {
    const result = await survivor.fleet
      .recoverGroups({ lostNodes, acceptDataLoss: true })
      .catch(() => null);
    return result?.groups.every(({ action }) => action !== "waiting");
  });
  await back;
  return [result, survivor] as const;
}

it.each([
  ["split", [], "new", "also has"],
  ["merge", [UPPER], "oldest", "lacks"],
] as const)(
  "reports a shard recovered from before a %s, and backs up the newest surviving keys",
  async (transfer, lost, upper, how) => {
    const [lostFrom, rest] = [backupPath(), backupPath()];
    const [shards, shard] = transfer === "split" ? ([1, "kv_0"] as const) : ([2, UPPER] as const);
    const [, survivor] = await rewound(shards, lostFrom, ({ fleet }) =>
      fleet.admin[transfer](shard),
    );
    const { admin } = survivor.fleet;
    const problems = async () => (await admin.status()).problems;
    await expect
      .poll(problems, { timeout: 20_000 })
      .toEqual([
        expect.stringContaining(
          `kv_0 is inconsistent with its keyspace: it ${how} the keys of ${UPPER}`,
        ),
      ]);
    await admin.backup(rest, { lost, lostFrom });
    const after = await opened(await openNode(), 2);
    await after.fleet.admin.restore(rest);
    const lower = await after.kv.listKeysInShard("kv_0");
    expect(await getAll(after)).toEqual(KEYS.map((key) => (lower.includes(key) ? "old" : upper)));
  },
);

/** The sole survivor of a recovered two-node cluster. */
async function survivorOfTwo(): Promise<RaftKVNode> {
  const { nodes } = await startCluster(2, { logger: null });
  const [node, other] = nodes as [RaftKVNode, RaftKVNode];
  await waitForPlacement(nodes);
  const lostNodes = [await other.fleet.nodeName()];
  await other.close();
  await node.fleet.recoverGroups({ lostNodes, acceptDataLoss: true });
  await node.kv.init();
  return opened(node);
}

it("reports a shard missing from the fleet, but not shards that are splitting", async () => {
  const node = await survivorOfTwo();
  const problems = async () => (await node.fleet.admin.status()).problems.join();
  await node.kv.setKeyspacePolicy("kv", { minShards: 16, maxShards: 16 });
  while ((await node.kv.shards("kv")).length < 16)
    expect(await problems()).not.toContain("inconsistent");
  await eventually(
    "the end of that",
    async () => (await node.fleet.admin.status()).transfers.length === 0,
  );
  const { name = "", token = "" } = coreOf(node).group(UPPER) ?? {};
  await coreOf(node).fleetCommand({ type: "removeGroup", name, token });
  expect(await problems()).toContain(`${UPPER} is inconsistent`);
});

it("backs up a shard that is missing only from the directory", async () => {
  const node = await survivorOfTwo();
  await setAll(node, "new");
  const { execute: carryOut } = WorkflowSteps.prototype;
  let hasMoved = false;
  using _ = vi.spyOn(WorkflowSteps.prototype, "execute").mockImplementation(async function (
    this: WorkflowSteps,
    workflow,
  ) {
    const result = await carryOut.call(this, workflow);
    hasMoved = workflow.step === "handOver";
    return hasMoved ? new Promise(() => {}) : result;
  });
  await node.kv.setKeyspacePolicy("kv", { minShards: 2, maxShards: 2 });
  await eventually("the hand-over", () => hasMoved);
  expect(await node.fleet.admin.backup(backupPath())).toMatchObject({ keys: KEYS.length });
});

/** The changes that a watch of key 1 has yielded, followed by the error code that ended it. */
async function follow({ kv }: RaftKVNode, from?: string) {
  const keyspace = await kv.openKeyspace("kv", mapModule, null, { maxShards: 16 });
  const changes = keyspace.watch({ keys: [1], present: true, from });
  const given: unknown[] = [];
  (async () => {
    for await (const { after } of changes) given.push(after);
  })().catch(({ code }) => given.push(code));
  return {
    changes,
    given,
    has: (value: unknown) => eventually(`${value}`, () => given.includes(value)),
  };
}

it("a rewind ends watches that saw lost changes, and a new watch sees all later ones", async () => {
  const [before, survivor] = await rewound(1, backupPath(), async (node) => {
    const watch = await follow(node);
    await watch.has("old");
    for (let set = 0; set <= 20; set++) await node.kv.command("kv", 1, { set });
    await watch.has(20);
    return watch;
  });
  const fresh = await follow(survivor);
  await fresh.has("old");
  const values = Array.from({ length: 10 }, (_, at) => `later ${at}`);
  for (const set of values) await survivor.kv.command("kv", 1, { set });
  await expect.poll(() => fresh.given, { timeout: 20_000 }).toEqual(["old", ...values]);
  await (await follow(survivor, before.changes.token)).has("HISTORY_GONE");
});

it("a restored cluster rejects watch tokens of the original", async () => {
  const [former, directory] = [await opened(await openNode()), backupPath()];
  await setAll(former, "old");
  await former.fleet.admin.backup(directory);
  const watch = await follow(former);
  await watch.has("old");
  const node = await opened(await openNode());
  await node.fleet.admin.restore(directory);
  await (await follow(node, watch.changes.token)).has("HISTORY_GONE");
});
