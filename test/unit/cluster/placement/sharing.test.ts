/** Which shards share a group, and that each keeps a copy of its group's placement. */
import { describe, expect, test } from "vitest";
import { decodeValue, encodeValue } from "../../../../ts/base/codec/value.ts";
import type { AddGroup } from "../../../../ts/cluster/placement/commands.ts";
import { BASE_LEVEL_FLAGS } from "../../../../ts/cluster/placement/feature-level.ts";
import { placedIn } from "../../../../ts/cluster/placement/group.ts";
import { SHARED_SHARDS_MAX } from "../../../../ts/cluster/placement/sharing.ts";
import {
  type FleetState,
  fleetImage,
  imageOfGroups,
} from "../../../../ts/cluster/placement/state.ts";
import { pick, seeded } from "../../../integration/node/support/random.ts";
import { Fleet } from "./harness.ts";

function fleetOf(nodes: number, modules = ["m", "n"]): Fleet {
  const fleet = Fleet.of(1);
  for (let id = 1; id <= nodes; id++) fleet.join(id, modules, 2, "z", BASE_LEVEL_FLAGS);
  fleet.settle();
  return fleet;
}

function addShard(fleet: Fleet, name: string, more: Partial<AddGroup> = {}) {
  const shard = { name, token: name, replicas: 3, module: "m", settings: { kept: {} } };
  return fleet.send({ type: "addGroup", ...shard, sharing: {}, ...more });
}

/** Adds a shard, and returns the id of its shared group. */
function place(fleet: Fleet, name: string, more: Partial<AddGroup> = {}): number {
  const reply = addShard(fleet, name, more);
  if (!reply.ok) throw new Error(reply.message);
  return fleet.state.groups.byId(reply.group)!.sharedGroup!;
}

describe("a new shard", () => {
  test.each<Partial<AddGroup>>([
    { replicas: 1 },
    { durability: "buffered" },
    { electionTimeout: 5_000 },
    { sharing: { apart: true } },
  ])("enters the largest group, but not with %o", (other) => {
    const fleet = fleetOf(3);
    const first = place(fleet, "a");
    expect(place(fleet, "b", { module: "n" })).toBe(first);
    const second = place(fleet, "c", other);
    expect(second).not.toBe(first);
    expect(place(fleet, "d")).toBe(first);
    expect(place(fleet, "e", { ...other, sharing: { into: second } })).toBe(second);
  });

  test("gets the leader that it asks for, and one group per leader", () => {
    const fleet = fleetOf(9);
    for (const leader of fleet.state.nodes.keys()) {
      const group = place(fleet, `a${leader}`, { sharing: { leader } });
      fleet.settle();
      expect(fleet.group(`a${leader}`).members[0]).toBe(leader);
      expect(place(fleet, `b${leader}`, { sharing: { leader } })).toBe(group);
    }
  });

  test("avoids a pinned group, and one without a quorum", () => {
    const fleet = fleetOf(6);
    const pinned = place(fleet, "a", { sharing: { apart: true, leader: 2, pinned: true } });
    const open = place(fleet, "b", { sharing: { into: pinned } });
    expect(open).not.toBe(pinned);
    for (const node of fleet.group("b").members.slice(1))
      fleet.send({ type: "markUnreachable", node, since: 1 });
    expect([pinned, open]).not.toContain(place(fleet, "c"));
  });

  test("needs a voter with all modules, except those that nobody has", () => {
    const fleet = fleetOf(3, ["m"]);
    const old = place(fleet, "a");
    fleet.join(1, ["n"], 3, "z", BASE_LEVEL_FLAGS);
    expect(place(fleet, "b", { module: "n" })).not.toBe(old);
    for (const node of [2, 3]) fleet.join(node, ["n"], 3, "z", BASE_LEVEL_FLAGS);
    expect(place(fleet, "c", { module: "n" })).toBe(old);
    const before = fleet.state;
    expect(addShard(fleet, "d")).toMatchObject({ code: "MODULE_NOT_BOUND" });
    expect(fleet.state).toBe(before);
  });

  test.each([
    [1, SHARED_SHARDS_MAX],
    [200, 257],
  ])("with a name of %i characters fills a group at %i", (length, count) => {
    const fleet = fleetOf(1);
    const nameOf = (at: number) => `${"k".repeat(length)}${100 + at}`;
    const groups = Array.from({ length: count + 1 }, (_, at) => place(fleet, nameOf(at)));
    expect(groups.filter((id) => id !== groups[0])).toHaveLength(1);
  });
});

test("a move has two records of one name, which survive retries and images", () => {
  const fleet = fleetOf(3);
  const left = place(fleet, "a");
  place(fleet, "b");
  const sender = fleet.group("a");
  expect(addShard(fleet, "a", { token: "move" })).toMatchObject({ code: "ALREADY_ADDED" });
  const move = { token: "move", replaces: sender.id };
  const entered = place(fleet, "a", move);
  expect(entered).not.toBe(left);
  const { state } = fleet;
  expect([place(fleet, "a", move), place(fleet, "a")]).toEqual([entered, left]);
  expect(fleet.state).toBe(state);
  expect(fleet.group("a")).toBe(sender);
  expect([...imageOfGroups(state.groups.values()).values()]).toEqual(state.groups.values());

  fleet.state = restored(state);
  expect(fleet.state.groups.named("a")).toEqual(state.groups.named("a"));
  for (const ok of [true, false])
    expect(fleet.send({ type: "removeGroup", name: "a", token: "a" })).toMatchObject({ ok });
  expect(fleet.state.groups.named("a")).toMatchObject([{ sharedGroup: entered }]);
  expect(addShard(fleet, "a")).toMatchObject({ ok: false });
});

test("a group is removed with its last shard and in no other way, and the name is free at once", () => {
  const fleet = fleetOf(3);
  const id = place(fleet, "a");
  place(fleet, "b");
  const group = () => fleet.state.groups.byId(id);
  expect(fleet.send({ type: "removeGroup", name: group()!.name })).toMatchObject({ ok: false });
  fleet.send({ type: "removeGroup", name: "a" });
  expect(group()).toMatchObject({ state: "active", shards: [{ id: fleet.group("b").id }] });
  fleet.send({ type: "removeGroup", name: "b" });
  expect(group()).toMatchObject({ state: "removing", shards: [] });
  expect(place(fleet, "b", { token: "again" })).not.toBe(id);
  for (const node of [1, 2, 3]) fleet.send({ type: "confirmRemoved", group: id, node });
  expect(group()).toBeUndefined();
});

test("options change only for all of a group's shards together", () => {
  const fleet = fleetOf(3);
  const groups = ["a", "b"].map((name) => place(fleet, name) && fleet.group(name).id);
  fleet.send({ type: "setGroupOptions", groups: groups.slice(1), replicas: 1 });
  expect(fleet.group("b").replicas).toBe(3);
  fleet.send({ type: "setGroupOptions", groups, replicas: 1 });
  fleet.settle();
  expect(fleet.group("a").members).toHaveLength(1);
});

test("placement stays while members bind further modules in any order", () => {
  const modules = ["m", "n", "o", "p"];
  const fleet = fleetOf(6, modules);
  for (const module of modules) place(fleet, module, { module });
  fleet.settle();
  const { version } = fleet.group("m");
  for (const at of modules.keys()) {
    for (const node of fleet.state.nodes.keys()) {
      fleet.join(node, [modules[(node + at) % 4]!], 3, "z", BASE_LEVEL_FLAGS);
      fleet.settle();
    }
  }
  expect(fleet.group("m").version).toBe(version);
});

test("under any commands, each shard has its group's placement, also in a snapshot", () => {
  let moved = 0;
  for (let seed = 1; seed <= 25; seed++) {
    const [fleet, random] = [fleetOf(6), seeded(seed)];
    for (let now = 3; now < 200; now++) {
      takeRandomStep(fleet, random, now);
      const { groups, nodes } = fleet.state;
      const listed = groups
        .all()
        .flatMap((group) =>
          (group.shards ?? []).map(({ id }) => placedIn(group, groups.byId(id)!)),
        );
      const shards = groups.values().filter(({ sharedGroup }) => sharedGroup !== undefined);
      expect(shards, `seed ${seed}`).toEqual(listed.sort((a, b) => a.id - b.id));
      expect(shards.flatMap(({ members }) => members).filter((id) => !nodes.has(id))).toEqual([]);
      moved += shards.filter(({ version }) => version > 2).length;
    }
    expect(restored(fleet.state).groups.all()).toEqual(fleet.state.groups.all());
  }
  expect(moved).toBeGreaterThan(1_000);
});

function restored(state: FleetState): FleetState {
  return fleetImage.unpack(decodeValue(encodeValue(fleetImage.pack(state))));
}

/** Commands name shards and shared groups alike. */
function takeRandomStep(fleet: Fleet, random: () => number, now: number): void {
  const node = pick(random, [2, 3, 4, 5, 6, 7, 8]);
  const {
    id: group,
    name,
    token,
    version,
    members,
    leaving,
  } = pick(random, fleet.state.groups.all());
  const sharing = pick(random, [{}, {}, { leader: node }, { apart: true as const }]);
  const balance = () => fleet.send({ type: "balance", limit: 9 });
  const modules = pick(random, [["m", "n"], ["m"], []]);
  pick<() => unknown>(random, [
    balance,
    balance,
    () => fleet.confirmAll(),
    () => fleet.confirm(group),
    () => fleet.join(node, modules, now, "z", BASE_LEVEL_FLAGS),
    () => addShard(fleet, `k${now}`, { sharing, module: pick(random, ["m", "n"]) }),
    () => name[0] === "k" && addShard(fleet, name, { sharing, token: `${now}`, replaces: group }),
    () => fleet.send({ type: "removeGroup", name, token }),
    () => fleet.send({ type: "confirmRemoved", group, node }),
    () => fleet.send({ type: "keepMembers", group, version, members: [...members, ...leaving] }),
    () => fleet.send({ type: "preferLeader", name, node, spreads: true }),
    () => fleet.send({ type: "setGroupOptions", groups: [group], replicas: 2 }),
    () => fleet.send({ type: "noteRewind", group, to: now }),
    () => fleet.send({ type: "adoptStray", group, node }),
    () => fleet.send({ type: "markUnreachable", node, since: now }),
    () => fleet.send({ type: "markReachable", node, now }),
    () => fleet.send({ type: "purgeNode", node, window: 0, now }),
    () => fleet.send({ type: "leaveNode", node, now }),
    () => fleet.send({ type: "drainNode", node, drained: random() < 0.5 }),
    () => random() < 0.3 && fleet.send({ type: "dropLostNodes", nodes: [node] }),
  ])();
}
