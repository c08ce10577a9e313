/** What a node knows of one of the cluster's own groups does not go back. */
import { expect, it } from "vitest";
import { KnownState } from "../../ts/host/known-state.ts";
import type { Replica } from "../../ts/host/replica.ts";

/** Entries all have one time for as long as a former leader's clock was ahead. */
function replicaAt(applied: number, state: string, endsWithSnapshot = false): Replica {
  const replica = { whole: true, leading: false, time: 5_000, machine: { state } };
  return { ...replica, applied, endsWithSnapshot } as unknown as Replica;
}

it("waits for a new replica also while the group's time stands still", () => {
  const known = new KnownState<string>(() => expect.unreachable());
  const after = (replica: Replica) => {
    known.follow(replica);
    return known.state;
  };
  expect(after(replicaAt(20, "two keyspaces"))).toBe("two keyspaces");
  expect(after(replicaAt(10, "one keyspace"))).toBe("two keyspaces");
  expect(after(replicaAt(21, "three keyspaces"))).toBe("three keyspaces");
  // No entry may follow it that would tell how far it reaches.
  expect(after(replicaAt(0, "four keyspaces", true))).toBe("four keyspaces");
});
