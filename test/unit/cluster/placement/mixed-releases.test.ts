import { createHash } from "node:crypto";
import { expect, test } from "vitest";
import { pick, seeded } from "../../../integration/node/support/random.ts";
import { Fleet } from "./harness.ts";

/** The digest that this test computes with `ts/cluster/placement` of release ddb159e7. It must never change. */
const RELEASED_DIGEST = "e555f54afe0dea89c738ce22dd212ae1828cf6dd48f6eac2c207a7c3e3d8cc2e";

const OLD = { keepsShards: true, keepsInMemory: true } as const;

/** Applies a random command. Node 1, which runs the older release, stays in the fleet. */
function step(fleet: Fleet, random: () => number, now: number): void {
  const node = pick(random, [2, 3, 4, 5, 6, 7]);
  const traits = { ...OLD, placesSafely: true, probationPeriod: 1_000 } as const;
  const extra = node > 5 ? ({ ...traits, inMemory: true } as const) : traits;
  const join = () => fleet.join(node, pick(random, [["m"], ["m"], []]), now, `z${node % 3}`, extra);
  const balance = () => fleet.send({ type: "balance", limit: pick(random, [1, 99]) });
  const kind = pick(random, [{ system: true }, {}, { settings: { kept: {} } }]);
  const group = { name: `g${now}`, token: `${now}`, module: "m", settings: {}, ...kind };
  pick<() => unknown>(random, [
    join,
    join,
    balance,
    balance,
    () => fleet.confirmAll(),
    () => fleet.confirmAll(),
    () => fleet.send({ type: "addGroup", ...group, replicas: pick(random, [1, 3, 5]) }),
    () => fleet.send({ type: "markUnreachable", node, since: now }),
    () => fleet.send({ type: "purgeNode", node, window: 0, now }),
    () => fleet.send({ type: "leaveNode", node, now }),
    () => fleet.send({ type: "drainNode", node, drained: random() < 0.5 }),
    () => fleet.send({ type: "endProbation", node }),
  ])();
}

test("while one node runs an older release, the fleet computes the states of that release", () => {
  const digest = createHash("sha256");
  for (let seed = 1; seed <= 40; seed++) {
    const random = seeded(seed);
    const fleet = Fleet.of(1);
    for (let now = 1; now <= 200; now++) {
      step(fleet, random, now);
      const { nodes, groups, ...rest } = fleet.state;
      digest.update(JSON.stringify([[...nodes], groups.values(), rest]));
    }
  }
  expect(digest.digest("hex")).toBe(RELEASED_DIGEST);
});
