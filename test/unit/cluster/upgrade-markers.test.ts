/** The markers by which members compare their `upgrade` functions. */
import { expect, it } from "vitest";
import type { FleetNode } from "../../../ts/cluster/placement/state.ts";
import {
  memberUpgrades,
  NO_UPGRADE,
  nextMarker,
  sharedUpgrade,
} from "../../../ts/cluster/placement/upgrade-markers.ts";

const USERS = "keyspace:users";
const FIRST = `upgrade:aa:1:${USERS}`;

const next = (current: string[], previous: string[], id: string) =>
  nextMarker({ current, previous }, USERS, id, "2");

it("keeps a marker only while the node runs no other upgrade", () => {
  expect(next([USERS, FIRST], [], "aa")).toBe(FIRST);
  expect(next([], [USERS, FIRST], "aa")).toBe(FIRST);
  const fresh = `upgrade:aa:2:${USERS}`;
  expect(next([], [USERS], "aa")).toBe(fresh);
  expect(next([USERS], [USERS, FIRST], "aa")).toBe(fresh);
  expect(next([], [USERS, FIRST, `upgrade:bb:3:${USERS}`], "aa")).toBe(fresh);
});

it("announces a module without upgrade only to withdraw a marker", () => {
  expect(next([], [USERS, FIRST], NO_UPGRADE)).toBeUndefined();
  expect(next([USERS, FIRST], [], NO_UPGRADE)).toBe(`upgrade:none:2:${USERS}`);
});

it("compares the members that have bound the module, including those of 0.5.0", () => {
  const shared = (...nodes: Partial<FleetNode>[]) =>
    sharedUpgrade(memberUpgrades(nodes as FleetNode[], USERS));
  const upgraded = { modules: [USERS, FIRST, `upgrade:bb:1:keyspace:other:${USERS}`] };
  expect(shared(upgraded, { modules: [] }, { modules: [USERS], purged: true })).toBe("aa");
  expect(shared(upgraded, { modules: [USERS] })).toBeNull();
  expect(shared({ modules: [USERS] })).toBe(NO_UPGRADE);
});
