/** A node's view of a system group never goes backwards. */
import { expect, it } from "vitest";
import { KnownState } from "../../../../ts/replica/host/known-state.ts";
import type { Replica } from "../../../../ts/replica/host/replica.ts";

/** The time is constant, as it is after a leader whose clock was ahead. */
function replicaAt(applied: number, state: string, endsWithSnapshot = false): Replica {
  const replica = { whole: true, leading: false, time: 5_000, machine: { state } };
  return { ...replica, applied, endsWithSnapshot } as unknown as Replica;
}

it("the known state ignores a lagging replica even if the group's time does not advance", () => {
  const known = new KnownState<string>(() => expect.unreachable());
  const after = (replica: Replica) => {
    known.follow(replica);
    return known.state;
  };
  expect(after(replicaAt(20, "two keyspaces"))).toBe("two keyspaces");
  expect(after(replicaAt(10, "one keyspace"))).toBe("two keyspaces");
  expect(after(replicaAt(21, "three keyspaces"))).toBe("three keyspaces");
  // A snapshot is trusted because no entry may follow to reveal its index.
  expect(after(replicaAt(0, "four keyspaces", true))).toBe("four keyspaces");
});
