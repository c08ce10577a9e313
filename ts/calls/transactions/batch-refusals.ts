/** Tracks which transactions of a batch are refused, and whether all shards agree on that. */
import { isRefusal, type PackedAnswer } from "../../replica/machine/result.ts";
import type { MemberPlan, OperationRange } from "../../shard/protocol/transaction-messages.ts";
import type { Duplicate, TermInsertion } from "../../shard/protocol/unique-terms.ts";
import type { PlannedKey } from "./plan.ts";

/** A transaction in a batch. */
interface Member {
  readonly keys: readonly PlannedKey[];
  /** Whether it has drafts, which only the coordinator can take out of the batch. */
  readonly hasReads: boolean;
}

/** A member's key, and where its operations start among those of the merged key. */
export interface Part<M> {
  readonly member: M;
  readonly key: PlannedKey;
  from: number;
}

/** The operation that a leader refused, by its index in the part. */
export interface Refused<M> {
  readonly part: Part<M>;
  readonly merged: PlannedKey;
  readonly at: number;
  readonly answer: PackedAnswer;
}

/** The refusals that a round expects, because an earlier one found them. */
export interface Expected<M> {
  /** The members that are expected to fail, each with the key that refuses it. */
  readonly refusedBy: ReadonlyMap<M, PlannedKey>;
  /** The unique term that each duplicate is expected to find taken. */
  readonly duplicates: ReadonlyMap<M, TermInsertion>;
}

/**
 * The refusals in one attempt or dry run of a batch.
 *
 * A leader may refuse a member that no other shard has been sent, and later requests then omit it.
 * Any other member must pass. One that an earlier round found refused is sent only to the
 * key that refused it, and must be refused again. If all that holds, the shards have staged exactly
 * what running the members one after the other would.
 *
 * A *duplicate* violates a unique index, which only the home shard can tell. It must pass on all its
 * shards, which then undo it.
 */
export class BatchRefusals<M extends Member> implements Expected<M> {
  readonly refusedBy: ReadonlyMap<M, PlannedKey>;
  readonly duplicates: ReadonlyMap<M, TermInsertion>;
  /** Set if the home shard has found other duplicates. */
  private corrected: ReadonlyMap<M, TermInsertion> | undefined;
  private readonly members: readonly M[];
  /** By merged key. */
  private readonly parts: ReadonlyMap<PlannedKey, readonly Part<M>[]>;
  private readonly requests: (readonly PlannedKey[])[] = [];
  /** The number of requests that each member is in. */
  private readonly sent = new Map<M, number>();
  /** The members with all their keys on one shard, whose leader needs no expectation. */
  private readonly confined = new Set<M>();

  constructor(
    members: readonly M[],
    parts: ReadonlyMap<PlannedKey, readonly Part<M>[]>,
    expected: Expected<M> | undefined,
  ) {
    this.members = members;
    this.parts = parts;
    this.refusedBy = expected?.refusedBy ?? new Map();
    this.duplicates = expected?.duplicates ?? new Map();
  }

  /** As `Commit.membersOf`. */
  membersOf(requests: readonly (readonly PlannedKey[])[]): MemberPlan[][] {
    const refused = this.find();
    const rangesByRequest = requests.map((keys) => {
      const ranges = this.rangesIn(keys);
      for (const [member, { length }] of ranges) {
        if (refused.has(member)) ranges.delete(member);
        else this.sent.set(member, (this.sent.get(member) ?? 0) + 1);
        if (length === member.keys.length) this.confined.add(member);
      }
      this.requests.push(keys);
      return ranges;
    });
    return rangesByRequest.map((ranges) =>
      this.members.flatMap((member, place): MemberPlan[] => {
        const own = ranges.get(member);
        return own === undefined ? [] : [[this.mustPass(member), own, place]];
      }),
    );
  }

  /** As `Commit.expectedDuplicates`. */
  expectedDuplicates(): number[] | undefined {
    if (this.members.some(({ hasReads }) => hasReads)) return undefined;
    return this.members.flatMap((member, place) => (this.duplicates.has(member) ? place : []));
  }

  correctDuplicates(found: readonly Duplicate[]): void {
    this.corrected = new Map(
      found.map(([place, insertion]) => [this.members[place] as M, insertion]),
    );
  }

  get hasOtherDuplicates(): boolean {
    return this.corrected !== undefined;
  }

  /** The refusals among the results so far. */
  find(keys: Iterable<PlannedKey> = this.parts.keys()): Map<M, Refused<M>> {
    const found = new Map<M, Refused<M>>();
    for (const merged of keys) {
      if (!merged.results.some(isRefusal)) continue;
      for (const part of this.parts.get(merged) ?? []) {
        const results = merged.results.slice(part.from, part.from + part.key.operations.length);
        const at = results.findIndex(isRefusal);
        if (at >= 0)
          found.set(part.member, { part, merged, at, answer: results[at] as PackedAnswer });
      }
    }
    return found;
  }

  /**
   * Set if one shard refused every member. Each then failed on committed state, which is final.
   * Members with drafts need the commit, which validates their reads.
   */
  findUnanimous(): Map<M, Refused<M>> | undefined {
    if (this.members.some(({ hasReads }) => hasReads)) return undefined;
    return this.requests
      .map((keys) => this.find(keys))
      .find((it) => it.size === this.members.length);
  }

  /** The merged keys on which members were refused. A taken idempotency key is no sign of more. */
  refusingKeys(): PlannedKey[] {
    return [...this.parts.keys()].filter(({ results, isId }) => !isId && results.some(isRefusal));
  }

  /** The index of the first member with an unexpected outcome, or -1. Those before it are exact. */
  firstSurprise(): number {
    const refused = this.find();
    const { duplicates, corrected = duplicates } = this;
    return this.members.findIndex(
      (member) =>
        this.mustPass(member) === refused.has(member) ||
        corrected.has(member) !== duplicates.has(member),
    );
  }

  /** What the next round expects. */
  next(): Expected<M> {
    const refused = this.find();
    const expected = [...refused].filter(
      ([member]) => member.hasReads || !this.confined.has(member),
    );
    const duplicates = [...(this.corrected ?? this.duplicates)];
    return {
      refusedBy: new Map(expected.map(([member, { part }]) => [member, part.key])),
      duplicates: new Map(duplicates.filter(([member]) => !refused.has(member))),
    };
  }

  private mustPass(member: M): boolean | null {
    if (this.refusedBy.has(member)) return false;
    if (this.duplicates.has(member)) return true;
    return member.hasReads || (this.sent.get(member) ?? 0) > 1 ? true : null;
  }

  private rangesIn(keys: readonly PlannedKey[]): Map<M, OperationRange[]> {
    const ranges = new Map<M, OperationRange[]>();
    for (const [at, merged] of keys.entries()) {
      for (const { member, key, from } of this.parts.get(merged) ?? []) {
        if (key.operations.length === 0) continue;
        ranges.getOrInsert(member, []).push([at, from, from + key.operations.length]);
      }
    }
    return ranges;
  }
}
