import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  type GroupFacts,
  purgedMinority,
  type ReplicaReport,
  recoveryStep,
} from "../../../ts/cluster/recovery/plan.ts";

const A_B_S = [[1, 2, 3]];

function report(lastIndex: number, more: Partial<ReplicaReport> = {}): ReplicaReport {
  return {
    ...{ term: 4, lastTerm: 4, lastIndex, voterSets: A_B_S, members: [1, 2, 3], bound: true },
    ...{ established: false, ...more },
  };
}

function facts(
  holdings: readonly (readonly [number, ReplicaReport | null])[],
  lost: readonly number[],
  silent: readonly number[] = [],
  more: Partial<GroupFacts> = {},
): GroupFacts {
  return {
    ...{ holdings: new Map(holdings), known: [1, 2, 3], created: true, forgets: false },
    isLost: (node) => lost.includes(node),
    isSilent: (node) => silent.includes(node),
    ...more,
  };
}

describe("a group without its lost members", () => {
  test("needs no force if a survivor leads or could be elected", () => {
    const led = facts([[3, report(9, { established: true })]], [1, 2]);
    expect(recoveryStep(led).type).toBe("kept");
    const two = [
      [2, report(9)],
      [3, report(7)],
    ] as const;
    expect(recoveryStep(facts(two, [1])).type).toBe("wait");
  });

  test("stops waiting for the vote of a node without a replica", () => {
    const stray = [[3, report(9)]] as const;
    const late = { isLate: true };
    expect(recoveryStep(facts(stray, [1])).type).toBe("wait");
    expect(recoveryStep(facts(stray, [1], [], late))).toMatchObject({ type: "force", node: 3 });
    expect(recoveryStep(facts([...stray, [2, report(7)]], [1], [], late)).type).toBe("wait");
  });

  test("can be recreated without a purged node, but not forced", () => {
    const memory = { forgets: true, purged: [3] };
    expect(recoveryStep(facts([], [], [3], memory)).type).toBe("lost");
    expect(recoveryStep(facts([], [], [2, 3], memory)).type).toBe("wait");
    expect(recoveryStep(facts([[1, report(9)]], [], [3], memory)).type).toBe("wait");
  });

  test("waits for purged nodes that could form a quorum", () => {
    const three = { members: [1, 2, 3], leaving: [], version: 2, confirmed: 2 };
    const isFirst = (node: number) => node === 1;
    expect(purgedMinority(three, isFirst)).toEqual([1]);
    expect(
      purgedMinority({ ...three, members: [2, 3], leaving: [1], version: 3 }, isFirst),
    ).toEqual([1]);
    expect(purgedMinority(three, (node) => node < 3)).toEqual([]);
    expect(purgedMinority({ ...three, members: [1, 2], confirmed: 1 }, isFirst)).toEqual([]);
  });

  test.each([2, 3, 4, 5, 6])(
    "ignores a purged minority of %i during a membership change",
    (count) => {
      const members = Array.from({ length: count }, (_, at) => at + 1);
      const moving = { members, leaving: [], version: 2, confirmed: 1 };
      for (const purged of members) {
        // The step may add the last one, or only name another leader.
        const couldServe = [count - 1, count].some((voters) => 2 * purged > voters);
        expect(purgedMinority(moving, (node) => node <= purged)).toHaveLength(
          couldServe ? 0 : purged,
        );
      }
    },
  );

  test("ignores one purged voter of three when a fourth is unconfirmed", () => {
    const growing = { members: [1, 2, 3, 4], leaving: [], version: 2, confirmed: 1 };
    expect(purgedMinority(growing, (node) => node === 1)).toEqual([1]);
    expect(purgedMinority(growing, (node) => node <= 2)).toEqual([]);
    expect(purgedMinority({ ...growing, version: 1, confirmed: 0 }, (node) => node === 1)).toEqual(
      [],
    );
  });

  test("continues from the most up-to-date log, with the other replicas as learners", () => {
    const voters = { voterSets: [[1, 2, 3, 4, 5]], members: [1, 2, 3, 4, 5, 6] };
    const held = [
      [4, report(8, { ...voters, term: 9 })],
      [5, report(9, voters)],
      [6, report(12, { ...voters, lastTerm: 3 })],
    ] as const;
    expect(recoveryStep(facts(held, [1, 2, 3]))).toEqual({
      ...{ type: "force", node: 5, term: 9, members: [4, 5, 6] },
    });
  });

  test("waits for unresponsive nodes and unopened replicas", () => {
    const held = [[3, report(9)]] as const;
    expect(recoveryStep(facts(held, [1], [2]))).toMatchObject({ type: "wait", silent: [2] });
    const known = { known: [1, 2, 3, 7] };
    expect(recoveryStep(facts(held, [1, 2], [7], known))).toMatchObject({ silent: [7] });
    expect(recoveryStep(facts([[3, null]], [1, 2])).type).toBe("wait");
  });

  test("is lost without a replica, unless it was never initialized", () => {
    expect(recoveryStep(facts([], [1, 2, 3])).type).toBe("lost");
    const empty = [[3, report(0, { voterSets: [], members: [] })]] as const;
    expect(recoveryStep(facts(empty, [1, 2])).type).toBe("lost");
    expect(recoveryStep(facts([], [1, 2, 3], [], { created: false })).type).toBe("kept");
  });

  test("continues from the remaining replicas if a majority lost its memory", () => {
    const shell = report(0, { voterSets: [], members: [] });
    const left = [
      [1, report(9)],
      [2, shell],
    ] as const;
    expect(recoveryStep(facts(left, [])).type).toBe("wait");
    const forgets = { forgets: true };
    expect(recoveryStep(facts(left, [], [3], forgets))).toMatchObject({ silent: [3] });
    expect(recoveryStep(facts(left, [], [], forgets))).toMatchObject({ node: 1, members: [1] });
    const most = [...left, [3, report(7)]] as const;
    expect(recoveryStep(facts(most, [], [], forgets)).type).toBe("wait");
    expect(recoveryStep(facts([[2, shell]], [], [], forgets)).type).toBe("lost");
  });

  test("is never forced if survivors have a quorum, or onto an older log", async () => {
    const node = fc.integer({ min: 1, max: 7 });
    const voters = fc.uniqueArray(node, { minLength: 1, maxLength: 5 });
    const one = fc.record({
      node,
      lastTerm: fc.integer({ min: 1, max: 3 }),
      lastIndex: fc.integer({ min: 1, max: 4 }),
      voterSets: fc.array(voters, { minLength: 1, maxLength: 2 }),
    });
    const all = fc.uniqueArray(one, { maxLength: 5, selector: (it) => it.node });
    await fc.assert(
      fc.property(all, fc.subarray([1, 2, 3, 4, 5, 6, 7]), (holders, lost) => {
        const held = holders.filter((it) => !lost.includes(it.node));
        const step = recoveryStep(
          facts(
            held.map(({ node: id, ...rest }) => [id, report(0, { ...rest, members: [] })]),
            lost,
          ),
        );
        if (step.type !== "force") return;
        const rank = (it: { lastTerm: number; lastIndex: number }) =>
          it.lastTerm * 10 + it.lastIndex;
        const best = held.find((it) => it.node === step.node);
        if (best === undefined) throw new Error("a node without a replica");
        for (const it of held) {
          expect(rank(it)).toBeLessThanOrEqual(rank(best));
          // Even all survivors together are not a quorum of each of the chosen log's voter sets.
          const agree = best.voterSets.every((set) => {
            const left = set.filter((voter) => !lost.includes(voter));
            return left.length * 2 > set.length;
          });
          const stands = best.voterSets.flat().includes(best.node);
          expect(agree && stands).toBe(false);
        }
      }),
    );
  });
});
