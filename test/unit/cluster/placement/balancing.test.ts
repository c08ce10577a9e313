/** Rounds of balancing as the fleet's leader sends them. */
import { expect, test } from "vitest";
import {
  balancingRound,
  canGrowSingleVoterGroup,
} from "../../../../ts/cluster/placement/balancing.ts";
import { FLEET_NAME } from "../../../../ts/cluster/placement/state.ts";
import { Fleet } from "./harness.ts";

function balance(fleet: Fleet, limit = 32) {
  const round = balancingRound(fleet.state, limit);
  for (const command of round.commands) fleet.send(command);
  return round;
}

/** Single-voter groups in a fleet that nodes with the module then join. */
function grown(groups: number, ...joining: number[]): Fleet {
  const fleet = Fleet.of(1);
  for (let at = 0; at < groups; at++) fleet.add(`g${at}`, `t${at}`, 1 + (at % 5));
  fleet.settle();
  for (const node of joining) fleet.join(node);
  fleet.confirmAll();
  return fleet;
}

test("a single-voter group grows straight to three, whatever else moves", () => {
  for (const limit of [1, 2, 7, 99]) {
    const fleet = grown(20, 2, 3, 4);
    for (let round = 0; balance(fleet, limit).commands.length > 0; round++) {
      for (const { name, members, replicas, system } of fleet.state.groups.values()) {
        if (system || replicas > 2) expect(members.length, `${name}, ${round}`).not.toBe(2);
      }
      fleet.confirmAll();
    }
    const voters = Array.from({ length: 20 }, (_, at) => fleet.group(`g${at}`).members.length);
    expect(voters).toEqual(voters.map((_, at) => Math.min(4, 1 + (at % 5))));
  }
});

test.each([0, 1, 2])(
  "a group that becomes movable after %i commands of a round also grows to three",
  (before) => {
    const fleet = Fleet.of(1);
    for (const name of ["a", "b", "c"]) fleet.add(name, name, 3, name === "b");
    fleet.settle();
    // New nodes become learners, and the system groups must confirm that before they can move.
    for (const node of [2, 3]) fleet.join(node);
    const { commands } = balancingRound(fleet.state, 32);
    expect(commands.length).toBe(3);
    for (const [at, command] of commands.entries()) {
      if (at === before) for (const name of ["b", FLEET_NAME]) fleet.confirm(fleet.group(name).id);
      fleet.send(command);
    }
    // The next round follows immediately, before a two-voter membership could take effect.
    if (canGrowSingleVoterGroup(fleet.state)) balance(fleet);
    for (const { name, members } of fleet.state.groups.values()) {
      expect(members.length, name).toBe(3);
    }
  },
);

test("two nodes yield two voters, and the round sets makesPair", () => {
  const fleet = grown(5, 2);
  expect(canGrowSingleVoterGroup(fleet.state)).toBe(true);
  expect(balance(fleet).makesPair).toBe(true);
  fleet.confirmAll();
  expect(fleet.group("g4").members.length).toBe(2);
  expect(canGrowSingleVoterGroup(fleet.state)).toBe(false);
  fleet.join(3);
  fleet.confirmAll();
  expect(balance(fleet).makesPair).toBe(false);
  expect(fleet.group("g4").members.length).toBe(3);
});

test("a target with an unreachable second voter can be abandoned even with a third node", () => {
  const fleet = grown(5, 2);
  balance(fleet);
  fleet.send({ type: "markUnreachable", node: 2, since: 1 });
  fleet.join(3);
  balance(fleet);
  const { id, version, members } = fleet.group("g4");
  expect(members.length).toBe(2);
  fleet.send({ type: "keepMembers", group: id, version, members: [1] });
  expect(fleet.group("g4").members).toEqual([1]);
});
