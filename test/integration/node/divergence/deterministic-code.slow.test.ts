/**
 * The deterministic code of a legacy group is never reported as divergent, through restarts and
 * snapshots.
 *
 * `RAFT_KV_TEST_SEED=1 npx vitest run divergence/deterministic-code` repeats seed 1.
 */
import { expect, it } from "vitest";
import type { DataModule, RaftKVNode, ReplicaDivergence } from "../../../../ts/index.ts";
import { freeAddresses, QUICK_CLUSTER } from "../support/cluster.ts";
import { coreOf, waitForEqualReplicas } from "../support/internals.ts";
import { runOnLegacyGroups } from "../support/legacy-groups.ts";
import { newNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { pick, seeded } from "../support/random.ts";

runOnLegacyGroups();

const SEED = Number(process.env.RAFT_KV_TEST_SEED ?? Math.floor(Math.random() * 1_000_000));
const KEYS = 120;
const ROUNDS = 3;
const COMMANDS_PER_ROUND = 400;
/** The size and number of the filler commands that grow the log enough to trigger snapshots. */
const BALLAST = 256 * 1024;
const BALLASTS_PER_ROUND = 50;

type Command = { grow: number } | { ballast: Uint8Array } | "remove" | "fail";
interface Value {
  readonly parts: Map<string | number, unknown>;
  readonly seen: Set<unknown>;
  last?: unknown;
}

/** Mutates values in place, in a different order for each key. */
const mixed: DataModule<Map<string, Value>, readonly [string, Command], unknown, null, number> = {
  init: () => new Map(),
  command: (values, [key, arg]) => {
    if (arg === "remove") return [values.delete(key), values];
    if (arg === "fail") throw new RangeError(`not ${key}`);
    const value: Value = values.get(key) ?? { parts: new Map(), seen: new Set() };
    values.set(key, value);
    if ("ballast" in arg) {
      value.last = arg.ballast;
      return [null, values];
    }
    value.parts.delete(arg.grow % 3);
    value.parts.set(`part ${arg.grow}`, [arg.grow, new Array(2), -0, Number.NaN, 10n ** 20n]);
    value.seen.add(arg.grow % 7);
    if (arg.grow % 5 === 0) value.last = value.parts;
    if (arg.grow % 11 === 0) value.last = new RangeError("kept", { cause: value });
    return [value.seen, values];
  },
  query: (values) => values.size,
};
const GROUPS = ["mixed", "heavy"];

it(
  `deterministic code is never reported as divergent, seed ${SEED}`,
  async () => {
    console.log(`repeat with: RAFT_KV_TEST_SEED=${SEED} npx vitest run divergence/deterministic`);
    const random = seeded(SEED);
    const seeds = await freeAddresses(3);
    const directories = seeds.map(() => scratchDirectory());
    const reports: ReplicaDivergence[] = [];
    let snapshots = 0;
    const options = { ...QUICK_CLUSTER, ...QUICK, seeds, replicaCheckInterval: 30 };
    const open = async (at: number) => {
      const own = { listen: seeds[at], dataDir: directories[at] as string };
      const node = newNode({ ...options, ...own, durability: "buffered" });
      node.kv.events.on("replicaDivergence", (event) => reports.push(event));
      await node.fleet.activate(`zone ${at}`);
      for (const name of GROUPS) await node.fleet.bindGroupModule(name, mixed);
      return node;
    };
    const nodes: RaftKVNode[] = await Promise.all([open(0), open(1), open(2)]);
    for (const name of GROUPS) await nodes[0]?.fleet.addConsensusGroup(name, 3, { module: mixed });
    await waitForPlacement(nodes);
    const command = (): Command => {
      const chance = random();
      if (chance < 0.1) return "remove";
      if (chance < 0.2) return "fail";
      return { grow: Math.floor(random() * 1000) };
    };
    const run = async (keys: number) => {
      for (let sent = 0; sent < COMMANDS_PER_ROUND; sent += 20) {
        const calls = Array.from({ length: 20 }, () =>
          pick(random, nodes).fleet.command("mixed", [
            `key-${Math.floor(random() * keys)}`,
            command(),
          ]),
        );
        for (const { reason } of (await Promise.allSettled(calls)) as PromiseRejectedResult[]) {
          if (reason !== undefined) expect(reason).toMatchObject({ code: "COMMAND_FAILED" });
        }
      }
    };
    for (let round = 0; round < ROUNDS; round++) {
      await run(KEYS);
      for (let sent = 0; sent < BALLASTS_PER_ROUND; sent++) {
        const ballast = new Uint8Array(BALLAST).fill(sent);
        await pick(random, nodes).fleet.command("heavy", ["key", { ballast }]);
      }
      const at = (SEED + round) % nodes.length;
      snapshots += coreOf(nodes[at] as RaftKVNode).engine.statistics().snapshots;
      await nodes[at]?.close();
      nodes[at] = await open(at);
      await waitForPlacement(nodes);
    }
    await run(KEYS);
    for (const name of GROUPS) await waitForEqualReplicas(nodes, name);
    expect(reports).toEqual([]);
    for (const node of nodes) snapshots += coreOf(node).engine.statistics().snapshots;
    expect(snapshots).toBeGreaterThan(0);
  },
  ROUNDS * 40_000,
);
