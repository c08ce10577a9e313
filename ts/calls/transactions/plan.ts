/** The keys and operations of a transaction, as its coordinator collects them. */

import {
  copyKey,
  type Key,
  type KeyIdentity,
  keyIdentity,
  writeKey,
} from "../../base/codec/key.ts";
import { decodeValue } from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { isUniqueViolation, RaftKVError } from "../../base/errors.ts";
import type { IndexSet } from "../../base/indexes/definition.ts";
import { TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import { type PackedAnswer, unpackAnswer } from "../../replica/machine/result.ts";
import { nameIn } from "../../shard/module/call-name.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type {
  DraftReply,
  KeyPlan,
  MemberPlan,
  Operation,
} from "../../shard/protocol/transaction-messages.ts";
import type { Duplicate, TermInsertion } from "../../shard/protocol/unique-terms.ts";
import {
  type CallSite,
  commandError,
  type OutputChecks,
  queryError,
  type SiteKeyspace,
  siteOf,
} from "../call.ts";

/** Approximate message bytes of an operation besides its argument. */
const OPERATION_OVERHEAD_BYTES = 8;

/** The rank of the idempotency keys, above that of every other keyspace. */
export const IDS_RANK = 3;

const writer = new Writer(256);

/** A keyspace in a transaction. */
export interface PlannedKeyspace extends SiteKeyspace {
  readonly number: number;
  /** Orders keyspaces so that the most durable one decides. */
  readonly rank: number;
  /** Its keys and arguments are not compared when a transaction is repeated with an id. */
  readonly generatesCalls?: boolean | undefined;
  /** Recognizes a command that never changes its key. */
  readonly isCheck?: ((argument: unknown) => boolean) | undefined;
  /** @internal Set for a store, whose writes and reads the caller can understand. */
  readonly puts?: Pick<ValuePerKey, "asPut" | "valueQuery"> | undefined;
  /** Its declared indexes, according to the local directory. */
  readonly indexes?: IndexSet | undefined;
  /** The caller's `output` schemas. */
  readonly outputs?: OutputChecks | undefined;
}

/** Why a transaction failed on a shard. */
export interface KeyspaceRefusal {
  readonly refusal: Refusal;
  readonly site: CallSite;
}

/** What an attempt commits. */
export interface Commit {
  readonly keys: readonly PlannedKey[];
  /** Whether it combines several transactions. */
  readonly isShared?: boolean;
  /** Set if its batch has ended without it. The refusal is final, and its reads were current. */
  refused?: KeyspaceRefusal;
  /** The group to prepare before all others, because it is expected to refuse transactions. */
  readonly firstGroup?: number | undefined;
  /** Whether the results so far refuse all its transactions for good. */
  isRefused?(): boolean;
  /** Lists its transactions for requests that are sent together, each given by its keys. */
  membersOf?(requests: readonly (readonly PlannedKey[])[]): MemberPlan[][] | undefined;
  /** As in a request with `members`. */
  expectedDuplicates?(): number[] | undefined;
  /** Takes the home shard's correction of them. */
  correctDuplicates?(found: readonly Duplicate[]): void;
  /**
   * Gives the idempotency keys their operations, once all other results are known. If the same
   * request produces those, `placeOf` gives the index of a key's first result in it.
   */
  recordIds?(placeOf?: (key: PlannedKey) => number): void;
  /** Asked just before the decision is sent. */
  mayDecide?(): boolean;
}

/** One key with its operations. */
export class PlannedKey {
  readonly keyspace: PlannedKeyspace;
  /** The keyspace's number. */
  readonly route: number;
  readonly key: Key;
  readonly identity: KeyIdentity;
  readonly hash: number;
  readonly keyBytes: number;
  /** The operations to run at the commit, and their results once it has succeeded. */
  operations: Operation[] = [];
  results: readonly PackedAnswer[] = [];
  /** The state that an interactive transaction has reached. */
  read: DraftReply | undefined;
  /** The commands that have led to `read`. Several are not kept, as they may be large. */
  private drafted: Operation | "several" | undefined;
  /** The uncommitted state that it started from, which earlier transactions of its batch left. */
  inherited: DraftReply | undefined;
  /** What a leader found wrong in a shared attempt: the draft, or operations by index. */
  isOutdated = false;
  failures: Set<number> | undefined;
  /** The operation that made the transaction fail. */
  thrownBy: number | undefined;
  /** The group that could not serve it in a shared attempt. -1: it had no route. */
  failedGroup: number | undefined;

  constructor(keyspace: PlannedKeyspace, key: Key, hash: number, keyBytes: number) {
    this.keyspace = keyspace;
    this.route = keyspace.number;
    this.key = key;
    this.identity = keyIdentity(key);
    this.hash = hash;
    this.keyBytes = keyBytes;
  }

  /** The approximate size of `toPlan()`. */
  get bytes(): number {
    const { operations, keyBytes, read } = this;
    const base = keyBytes + (read?.draft.length ?? 0);
    return operations.reduce(
      (sum, [, { length }]) => sum + length + OPERATION_OVERHEAD_BYTES,
      base,
    );
  }

  get isId(): boolean {
    return this.keyspace.rank === IDS_RANK;
  }

  /** The transaction's command on the key, unless it has several. */
  get soleCommand(): Operation | undefined {
    const { drafted, operations } = this;
    if (drafted === "several") return undefined;
    const commands = [drafted, ...operations].filter((operation) => operation?.[0]);
    return commands.length === 1 ? commands[0] : undefined;
  }

  /** Records a command that an interactive transaction has run. */
  recordCommand(command: Operation): void {
    this.drafted = this.drafted === undefined ? command : "several";
  }

  /** The same key without any operation or state. */
  blank(): PlannedKey {
    return new PlannedKey(this.keyspace, this.key, this.hash, this.keyBytes);
  }

  /** Whether it was read in the state that `earlier`, the same key in other transactions, leaves. */
  canFollow(earlier: PlannedKey | undefined): boolean {
    const { read, inherited } = this;
    if (read === undefined) return true;
    if (earlier === undefined) return inherited === undefined;
    if (earlier.read === undefined || earlier.operations.length > 0) return false;
    return Buffer.compare(earlier.read.draft, inherited?.draft ?? read.base ?? read.draft) === 0;
  }

  /** Records a failed operation, or else an outdated draft. */
  blame(operation: number | undefined): void {
    if (operation === undefined) this.isOutdated = true;
    else this.failures = (this.failures ?? new Set<number>()).add(operation);
  }

  /** The state in which the transaction found the key. */
  get firstRead(): DraftReply | undefined {
    const { read, inherited } = this;
    if (inherited !== undefined) return inherited;
    return read?.base === undefined ? read : { ...read, draft: read.base, isWrite: false };
  }

  /** Returns to the key as it was first read. */
  discardChanges(): void {
    this.operations = [];
    this.read = this.firstRead;
  }

  toPlan(operations: readonly Operation[] = this.operations): KeyPlan {
    const { key, read } = this;
    return read === undefined ? [key, operations] : [key, operations, read.draft];
  }
}

/** The distinct keys of a transaction. */
export class Plan {
  readonly keys: PlannedKey[] = [];
  private readonly byKeyspace = new Map<number, Map<KeyIdentity, PlannedKey>>();

  /** A plan with the first instance of each key. */
  static of(keys: readonly PlannedKey[]): Plan {
    const plan = new Plan();
    for (const key of keys) if (plan.find(key) === undefined) plan.add(key);
    return plan;
  }

  /** Finds or adds a key. @throws `INVALID_KEY`, `TRANSACTION_TOO_LARGE`, `NO_LEADER` */
  key(engine: Pick<NativeEngine, "hashKey">, keyspace: PlannedKeyspace, key: Key): PlannedKey {
    const own = copyKey(key);
    const found = this.find({ route: keyspace.number, identity: keyIdentity(own) });
    if (found !== undefined) return found;
    if (this.keys.length >= TRANSACTION_KEYS_MAX)
      throw tooLarge(`has more than ${TRANSACTION_KEYS_MAX} keys`);
    return this.add(planKey(engine, keyspace, own));
  }

  find({ route, identity }: Pick<PlannedKey, "route" | "identity">): PlannedKey | undefined {
    return this.byKeyspace.get(route)?.get(identity);
  }

  /** Adds a key that the plan does not have. */
  add(key: PlannedKey): PlannedKey {
    const known = this.byKeyspace.get(key.route) ?? new Map<KeyIdentity, PlannedKey>();
    this.byKeyspace.set(key.route, known.set(key.identity, key));
    this.keys.push(key);
    return key;
  }

  /** `added` counts bytes that are not in the plan yet. @throws `TRANSACTION_TOO_LARGE` */
  checkSize(added = 0): void {
    const bytes = bytesOf(this.keys) + added;
    if (bytes > TRANSACTION_BYTES_MAX) throw tooManyBytes();
  }
}

/** The approximate size of the keys in a request. */
export function bytesOf(keys: readonly PlannedKey[]): number {
  return keys.reduce((sum, key) => sum + key.bytes, 0);
}

/** Hashes a key that the caller owns. @throws `NO_LEADER` while the keyspace has no shard */
export function planKey(
  engine: Pick<NativeEngine, "hashKey">,
  keyspace: PlannedKeyspace,
  key: Key,
): PlannedKey {
  writer.reset();
  writeKey(writer, key);
  const place = engine.hashKey(keyspace.number, writer.bytes.subarray(0, writer.length));
  if (place !== null) return new PlannedKey(keyspace, key, place.hash, writer.length);
  const message = `keyspace ${keyspace.name} has no shard yet; await openKeyspace first`;
  throw new RaftKVError("NO_LEADER", message, { keyspace: keyspace.name, outcome: "not applied" });
}

/** The order in which all coordinators lock keys. The last key is usually the home key. */
export function inLockOrder(keys: readonly PlannedKey[]): PlannedKey[] {
  return [...keys].sort(
    (a, b) => a.keyspace.rank - b.keyspace.rank || a.route - b.route || a.hash - b.hash,
  );
}

/** Reads a leader's refusal on a key's shard. `operation` is the key's own, if that has failed. */
export function refusalOn(
  { keyspace, key }: PlannedKey,
  answer: PackedAnswer,
  operation: Operation | undefined,
): KeyspaceRefusal {
  const refusal = unpackAnswer(answer) as Refusal;
  if (operation === undefined) return { refusal, site: { keyspace: keyspace.name } };
  const argument = keyspace.hasNamedCalls ? decodeValue(operation[1]) : undefined;
  return { refusal, site: siteOf(keyspace, copyKey(key), argument) };
}

/** The site of a unique index's refusal. */
export function violatorSite({ keyspace, key }: Pick<TermInsertion, "keyspace" | "key">): CallSite {
  return { keyspace, key: copyKey(key) };
}

/**
 * Adds `function` to a unique index's refusal, if one command has written the key. The index judges
 * only the key's final value, so the shard cannot tell.
 */
export function withViolatingFunction(error: unknown, keys: readonly PlannedKey[]): unknown {
  if (!(error instanceof RaftKVError) || !isUniqueViolation(error) || error.key === undefined)
    return error;
  const identity = keyIdentity(error.key as Key);
  const key = keys.find((it) => it.keyspace.name === error.keyspace && it.identity === identity);
  const command = key?.keyspace.hasNamedCalls ? key.soleCommand : undefined;
  const name = command && nameIn(decodeValue(command[1]));
  return name === undefined ? error : Object.assign(error, { function: name });
}

/** The error of a transaction whose operation on a key was refused. */
export function refusalError({ refusal, site }: KeyspaceRefusal): RaftKVError {
  const toError = refusal.code === "QUERY_FAILED" ? queryError : commandError;
  return toError(refusal, site);
}

/** The error of a transaction whose keys and arguments exceed the limit. */
export function tooManyBytes(): RaftKVError {
  return tooLarge(`takes more than ${TRANSACTION_BYTES_MAX} bytes, which is the limit`);
}

function tooLarge(problem: string): RaftKVError {
  const message = `the transaction ${problem}. Split it into smaller transactions`;
  return new RaftKVError("TRANSACTION_TOO_LARGE", message);
}
