import { describe, expect, test } from "vitest";
import { EncodedResult, Refusal } from "../../../../ts/replica/machine/machine.ts";
import { SESSIONS_MAX, Sessions } from "../../../../ts/replica/machine/sessions.ts";

const NODE = 77;

function apply(sessions: Sessions, batch: number, acknowledged: number, requests: number[]) {
  const kept = sessions.begin(NODE, 1, batch, acknowledged, requests.length);
  if (kept === null) return null;
  for (const request of requests) sessions.retain(kept, request, request * 10, `r${request}`);
  return kept;
}

describe("sessions", () => {
  test("a retry finds the result of the first attempt", () => {
    const sessions = new Sessions();
    apply(sessions, 1, 1, [1, 2, 3]);
    expect(sessions.find(NODE, 1, 2)).toEqual({ result: "r2" });
    expect(sessions.find(NODE, 1, 4)).toBeUndefined();
    expect(sessions.find(NODE, 2, 2)).toBeUndefined();
  });

  test("a batch that comes late is refused as a whole, so that it cannot overtake its retry", () => {
    const sessions = new Sessions();
    apply(sessions, 2, 1, [1]);
    expect(apply(sessions, 1, 1, [1])).toBeNull();
    expect(apply(sessions, 2, 1, [1])).toBeNull();
    expect(apply(sessions, 3, 1, [2])).not.toBeNull();
  });

  test("results are retained until they are acknowledged", () => {
    const sessions = new Sessions();
    apply(sessions, 1, 1, [1, 2]);
    apply(sessions, 2, 1, [3, 4]);
    apply(sessions, 3, 3, [5]);
    expect(sessions.find(NODE, 1, 2)).toBeUndefined();
    expect(sessions.find(NODE, 1, 3)).toEqual({ result: "r3" });
    expect(sessions.size).toBe(3);
  });

  test("a newer incarnation replaces the older one, which is refused from then on", () => {
    const sessions = new Sessions();
    apply(sessions, 5, 1, [1]);
    expect(sessions.begin(NODE, 2, 1, 1, 1)).not.toBeNull();
    expect(sessions.find(NODE, 1, 1)).toBeUndefined();
    expect(sessions.begin(NODE, 1, 6, 1, 1)).toBeNull();
  });

  test("final refusals are retained, and retryable ones are not", () => {
    const sessions = new Sessions();
    const batch = sessions.begin(NODE, 1, 1, 1, 2)!;
    sessions.retain(batch, 1, 0, new Refusal("MOVED", "elsewhere", 9));
    sessions.retain(batch, 2, 0, new Refusal("COMMAND_FAILED", "thrown"));
    expect(sessions.find(NODE, 1, 1)).toBeUndefined();
    expect(sessions.find(NODE, 1, 2)?.result).toBeInstanceOf(Refusal);
  });

  test("results of a range move to another table, once", () => {
    const from = new Sessions();
    apply(from, 1, 1, [1, 2, 3, 4]);
    const to = new Sessions();
    const moved = from.within(20, 40);
    to.adopt(moved);
    to.adopt(moved);
    expect(to.size).toBe(2);
    expect(to.find(NODE, 1, 3)).toEqual({ result: "r3" });
    expect(to.find(NODE, 1, 4)).toBeUndefined();
  });

  test("an image restores the same table, results of every kind included", () => {
    const sessions = new Sessions();
    apply(sessions, 4, 1, [1, 2]);
    const batch = sessions.begin(NODE, 1, 5, 2, 2)!;
    sessions.retain(batch, 3, 7, new EncodedResult(Uint8Array.of(1, 2)));
    sessions.park(batch, 4, 8);
    const restored = new Sessions();
    restored.restore(structuredClone(sessions.image()));
    expect(restored.image()).toEqual(sessions.image());
    expect(restored.find(NODE, 1, 3)?.result).toBeInstanceOf(EncodedResult);
    expect(restored.find(NODE, 1, 4)).toBeUndefined();
    restored.retainLater({ node: NODE, incarnation: 1, request: 4, hash: 8 }, "later");
    expect(restored.find(NODE, 1, 4)).toEqual({ result: "later" });
    expect(restored.begin(NODE, 1, 5, 1, 1)).toBeNull();
  });

  test("any number of results of parked commands are retained", () => {
    const sessions = new Sessions();
    const late = (request: number) =>
      sessions.retainLater({ node: NODE, incarnation: 1, request, hash: request }, `r${request}`);
    const parked = Array.from({ length: 1000 }, (_, at) => at + 1);
    const first = sessions.begin(NODE, 1, 1, 1, parked.length)!;
    for (const request of parked) sessions.park(first, request, request);
    for (const request of parked.slice(0, 300)) late(request);
    // Some arrive during another batch and must not take its slots.
    const second = sessions.begin(NODE, 1, 2, 1, 2)!;
    sessions.retain(second, 1001, 1001, "r1001");
    for (const request of parked.slice(300)) late(request);
    sessions.retain(second, 1002, 1002, "r1002");
    const restored = new Sessions();
    restored.restore(structuredClone(sessions.image()));
    for (const table of [sessions, restored]) {
      for (const request of [...parked, 1001, 1002]) {
        expect(table.find(NODE, 1, request)).toEqual({ result: `r${request}` });
      }
      expect(table.size).toBe(1002);
      apply(table, 3, 1003, [1003]);
      expect(table.size).toBe(1);
    }
  });

  test("an image of version 0.1 with an array for each result is read", () => {
    const sessions = new Sessions();
    const results = [
      [NODE, 1, 3, 30, [0, "three"]],
      [NODE, 1, 4, 40, [1, Uint8Array.of(4)]],
    ];
    const session = { node: NODE, incarnation: 1, lastBatch: 2, acknowledged: 3 };
    sessions.restore([{ ...session, results }]);
    expect(sessions.find(NODE, 1, 3)).toEqual({ result: "three" });
    expect(sessions.find(NODE, 1, 4)?.result).toBeInstanceOf(EncodedResult);
  });

  test("an acknowledged request is obsolete on both sides of a transfer", () => {
    const from = new Sessions();
    apply(from, 1, 5, [5, 6]);
    const to = new Sessions();
    to.adoptMarks(from.marks());
    for (const sessions of [from, to]) {
      expect(sessions.isObsolete({ node: NODE, incarnation: 1, request: 4, hash: 0 })).toBe(true);
      expect(sessions.isObsolete({ node: NODE, incarnation: 1, request: 5, hash: 0 })).toBe(false);
      expect(sessions.isObsolete({ node: NODE, incarnation: 0, request: 5, hash: 0 })).toBe(true);
      expect(sessions.isObsolete({ node: NODE, incarnation: 2, request: 1, hash: 0 })).toBe(false);
    }
  });

  test("a batch sent before a key moved is stale when the key returns", () => {
    const from = new Sessions();
    apply(from, 1, 1, [1]);
    const to = new Sessions();
    apply(to, 3, 1, [2]);
    from.adoptMarks(structuredClone(to.marks()));
    expect(from.begin(NODE, 1, 2, 1, 1)).toBeNull();
    expect(from.begin(NODE, 1, 4, 1, 1)).not.toBeNull();
    from.adoptMarks([{ node: NODE, incarnation: 1, acknowledged: 1 }]);
    expect(from.begin(NODE, 1, 4, 1, 1)).toBeNull();
  });

  test("the least recently seen sessions are evicted, including imported ones", () => {
    const [from, to] = [new Sessions(), new Sessions()];
    const command = (sessions: Sessions, node: number, number = 1) => {
      sessions.now++;
      const batch = sessions.begin(node, 1, number, 1, 1)!;
      sessions.retain(batch, number, 0, "ok");
    };
    for (let node = 1; node <= SESSIONS_MAX; node++) command(from, node);
    command(from, 1, 2);
    command(from, SESSIONS_MAX + 1);
    const known = (sessions: Sessions, node: number) => sessions.find(node, 1, 1) !== undefined;
    expect([1, 2, 3, SESSIONS_MAX + 1].map((node) => known(from, node))).toEqual([
      true,
      false,
      true,
      true,
    ]);
    expect(from.size).toBe(SESSIONS_MAX + 1);
    // A receiver does not evict its own sessions for older imported ones.
    to.now = from.now;
    command(to, NODE * SESSIONS_MAX);
    to.adoptMarks(structuredClone(from.marks()));
    expect(to.marks()).toHaveLength(SESSIONS_MAX);
    expect(known(to, NODE * SESSIONS_MAX)).toBe(true);
    expect(to.marks().some(({ node }) => node === 3)).toBe(false);
  });

  test("later commands wait for a command of a stale batch unless it was applied", () => {
    const sessions = new Sessions();
    apply(sessions, 2, 1, [1, 3]);
    const origin = (request: number) => ({ node: NODE, incarnation: 1, request, hash: 10 });
    sessions.markStale(origin(1));
    expect(sessions.wouldOvertake(origin(4))).toBe(false);
    sessions.markStale(origin(2));
    expect([sessions.wouldOvertake(origin(4)), sessions.wouldOvertake(origin(2))]).toEqual([
      true,
      false,
    ]);
    sessions.retain(sessions.begin(NODE, 1, 3, 1, 1)!, 2, 10, "applied");
    expect([sessions.wouldOvertake(origin(4)), sessions.awaitingRetry]).toEqual([false, 0]);
  });
});
