import { createHash } from "node:crypto";
import { expect, test } from "vitest";
import { BASE_LEVEL_FLAGS } from "../../../../ts/cluster/placement/feature-level.ts";
import { fleetImage } from "../../../../ts/cluster/placement/state.ts";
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

/** The digest that the next test computes with `ts/cluster/placement` of 0.5.0. It must never change. */
const LEVEL_4_DIGEST = "8853dcbe6e8e3fbe34d49d834b2a1a557044baaf7bca5172a615d0dc2ee87d10";

test("without shared groups, the fleet computes the replies and snapshots of 0.5.0", () => {
  const digest = createHash("sha256");
  const traits = { ...BASE_LEVEL_FLAGS, featureLevel: 4, probationPeriod: 1_000 };
  for (let seed = 1; seed <= 20; seed++) {
    const [fleet, random] = [Fleet.of(1), seeded(seed)];
    fleet.join(1, ["m"], 2, "z", traits);
    for (let now = 3; now <= 300; now++) {
      const node = pick(random, [2, 3, 4, 5, 6, 7]);
      const [name, token] = [pick(random, ["a", "b", "c", "d"]), `${Math.floor(now / 9)}`];
      const { id: group, version, members, leaving } = pick(random, fleet.state.groups.values());
      const settings = pick(random, [{}, { kept: {} }]);
      const reply = pick<() => unknown>(random, [
        () => fleet.join(node, pick(random, [["m"], []]), now, `z${node % 3}`, traits),
        () => fleet.send({ type: "balance", limit: 9 }),
        () => fleet.confirmAll(),
        () => fleet.send({ type: "addGroup", name, token, module: "m", settings, replicas: 3 }),
        () => fleet.send({ type: "removeGroup", name, ...(random() < 0.7 && { token }) }),
        () => members.map((node) => fleet.send({ type: "confirmRemoved", group, node })),
        () =>
          fleet.send({ type: "keepMembers", group, version, members: [...members, ...leaving] }),
        () => fleet.send({ type: "preferLeader", name, node }),
        () => fleet.send({ type: "setGroupOptions", groups: [group, group], replicas: node - 1 }),
        () => fleet.send({ type: "noteRewind", group, to: now }),
        () => fleet.send({ type: "markUnreachable", node, since: now }),
        () => fleet.send({ type: "purgeNode", node, window: 0, now }),
        () => fleet.send({ type: "leaveNode", node, now }),
        () => fleet.send({ type: "drainNode", node, drained: random() < 0.5 }),
        () => fleet.send({ type: "endProbation", node }),
        () => random() < 0.1 && fleet.send({ type: "dropLostNodes", nodes: [node] }),
      ])();
      const { nodes, groups, ...rest } = fleetImage.pack(fleet.state);
      digest.update(JSON.stringify([reply, [...nodes], [...groups], rest]));
    }
  }
  expect(digest.digest("hex")).toBe(LEVEL_4_DIGEST);
});
