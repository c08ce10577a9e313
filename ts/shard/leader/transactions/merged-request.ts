/** Concatenates the joint requests of several coordinators, as each of them does with its own batch. */
import { type Key, type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { TRANSACTION_KEYS_MAX } from "../../../base/limits.ts";
import { isRefusal, type PackedAnswer } from "../../../replica/machine/result.ts";
import type {
  JointRequest,
  KeyPlan,
  MemberPlan,
  Operation,
  OperationRange,
  TransactionReply,
} from "../../protocol/transaction-messages.ts";

interface MergedKey {
  readonly key: Key;
  readonly operations: Operation[];
  readonly draft: Uint8Array | undefined;
  /** Its index in the merged request, and that of its first result. Set by `build`. */
  at: number;
  firstResult: number;
}

/** A request's key: the merged one, and where its operations start there. */
type Share = readonly [key: MergedKey, from: number];

/**
 * Whether a request has no reservation, expects no duplicates, and names only its own operations.
 * A restore's must stay apart, because it may write keys that it blocks for all others.
 */
export function isMergeable({ turn, duplicates, members = [], keys }: JointRequest): boolean {
  const isOwn = ([at, , end]: OperationRange) => end <= (keys[at]?.[1].length ?? -1);
  const hasOwnRanges = members.every(([, ranges]) => ranges.every(isOwn));
  const isRestore = keys.some(([, operations]) => operations[0]?.[2]);
  return turn === undefined && !duplicates?.length && hasOwnRanges && !isRestore;
}

/**
 * A shared request with the transactions of several requests on the same shards, in their order. If
 * it commits, that is as if each had been served after the other.
 */
export class MergedRequest {
  /** For each member of the merged request, the `placesOf` its own request. */
  readonly resultPlaces: (readonly number[])[] = [];
  private readonly requests: JointRequest[] = [];
  private readonly shares: Share[][] = [];
  private readonly places: number[][] = [];
  /** By part. */
  private readonly keys: Map<KeyIdentity, MergedKey>[] = [];
  private keyCount = 0;

  /** Appends a request, unless there is no room, or a draft would meet another request's operations. */
  add(request: JointRequest): boolean {
    const { keys, parts } = request;
    const isFirst = this.requests.length === 0;
    if (!isFirst && this.keyCount + keys.length > TRANSACTION_KEYS_MAX) return false;
    const maps = parts.flatMap(([, count], part) => {
      this.keys[part] ??= new Map();
      return new Array<Map<KeyIdentity, MergedKey>>(count).fill(this.keys[part]);
    });
    const identities = keys.map(([key]) => keyIdentity(key));
    const knownAt = (at: number) => maps[at]?.get(identities[at] as KeyIdentity);
    const meetsDraft = ([, , draft]: KeyPlan, at: number) => {
      const known = knownAt(at);
      return known !== undefined && (draft ?? known.draft) !== undefined;
    };
    if (keys.some(meetsDraft)) return false;
    const shares = keys.map(([key, operations, draft], at): Share => {
      const merged = knownAt(at) ?? { key, operations: [], draft, at: 0, firstResult: 0 };
      maps[at]?.set(identities[at] as KeyIdentity, merged);
      const from = merged.operations.length;
      for (const operation of operations) merged.operations.push(operation);
      return [merged, from];
    });
    this.keyCount += keys.length;
    this.requests.push(request);
    this.shares.push(shares);
    return true;
  }

  /** Call it once, after the last `add`. `number` takes the place of a request's. */
  build(number: number): JointRequest {
    const first = this.requests[0] as JointRequest;
    const keys: KeyPlan[] = [];
    let results = 0;
    for (const merged of this.keys.flatMap((part) => [...part.values()])) {
      const { key, operations, draft } = merged;
      [merged.at, merged.firstResult] = [keys.length, results];
      keys.push(draft === undefined ? [key, operations] : [key, operations, draft]);
      results += operations.length;
    }
    const members: MemberPlan[] = [];
    for (const [at, request] of this.requests.entries())
      this.addMembers(request, this.shares[at] as Share[], members);
    const parts = first.parts.map(([shard], part) => [shard, this.keys[part]?.size ?? 0] as const);
    const { home, acknowledged } = first;
    const hasDrafts = keys.some(([, , draft]) => draft !== undefined);
    const content = { keys, parts, members, isShared: true, ...(!hasDrafts && { duplicates: [] }) };
    return { type: "decide", request: number, acknowledged, home, participants: [], ...content };
  }

  private addMembers(request: JointRequest, shares: readonly Share[], members: MemberPlan[]): void {
    const places: number[] = [];
    for (const [at, [{ firstResult }, from]] of shares.entries())
      for (const index of request.keys[at]?.[1].keys() ?? [])
        places.push(firstResult + from + index);
    this.places.push(places);
    const toMerged = ([at, start, end]: OperationRange): OperationRange => {
      const [key, from] = shares[at] as Share;
      return [key.at, from + start, from + end];
    };
    for (const [mustPass, ranges] of membersOf(request)) {
      members.push([mustPass, ranges.map(toMerged), members.length]);
      this.resultPlaces.push(places);
    }
  }

  /** The reply that the request with this index would have got by itself, given the merged results. */
  replyTo(at: number, merged: readonly PackedAnswer[], bytes: number): TransactionReply {
    const request = this.requests[at] as JointRequest;
    const results = (this.places[at] ?? []).map((place) => merged[place] as PackedAnswer);
    let refused = isBatch(request) ? -1 : results.findIndex(isRefusal);
    if (refused < 0) return { type: "done", results, bytes: bytes / this.requests.length };
    const answer = results[refused] as PackedAnswer;
    let key = 0;
    for (const [, { length }] of request.keys) {
      if (refused < length) break;
      [key, refused] = [key + 1, refused - length];
    }
    return { type: "failed", answer, culprit: [key, refused] };
  }

  /** The indexes of the requests that a failure names, by an outdated draft or a duplicate term. */
  culpritsOf(failure: TransactionReply): Set<number> {
    if (failure.type !== "retry") return new Set();
    const keys = new Set(failure.culprits?.map(([at]) => at));
    const places = new Set(failure.duplicates?.map(([place]) => this.resultPlaces[place]));
    const isNamed = (at: number) =>
      places.has(this.places[at]) || this.shares[at]?.some(([key]) => keys.has(key.at));
    return new Set(this.requests.keys().filter(isNamed));
  }
}

function isBatch({ members, isShared }: JointRequest): boolean {
  return members !== undefined && isShared === true;
}

/** A single transaction may be refused, unless it has drafts, which no rollback would undo. */
function membersOf(request: JointRequest): readonly MemberPlan[] {
  if (isBatch(request)) return request.members ?? [];
  const { keys } = request;
  const ranges = keys.flatMap(([, { length }], at) =>
    length > 0 ? [[at, 0, length] as const] : [],
  );
  return [[keys.some(([, , draft]) => draft !== undefined) || null, ranges, 0]];
}
