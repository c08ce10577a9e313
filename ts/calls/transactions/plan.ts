/** The keys and operations of a transaction, as its coordinator collects them. */
import {
  copyKey,
  type Key,
  type KeyIdentity,
  keyIdentity,
  writeKey,
} from "../../base/codec/key.ts";
import { Writer } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import { TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { PackedAnswer } from "../../replica/machine/result.ts";
import type { DraftReply, KeyPlan, Operation } from "../../shard/protocol/transaction-messages.ts";

/** Approximate message bytes of an operation besides its argument. */
const OPERATION_OVERHEAD_BYTES = 8;

const writer = new Writer(256);

/** A keyspace in a transaction. */
export interface PlannedKeyspace {
  readonly name: string;
  readonly number: number;
  /** Orders keyspaces so that the most durable one decides. */
  readonly rank: number;
  /** Its keys and arguments are not compared when a transaction is repeated with an id. */
  readonly generatesCalls?: boolean | undefined;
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

  /** Returns to the key as it was first read. */
  discardChanges(): void {
    const { read } = this;
    if (read?.base !== undefined) this.read = { ...read, draft: read.base, isWrite: false };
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

  /** Finds or adds a key. @throws `INVALID_KEY`, `TRANSACTION_TOO_LARGE`, `NO_LEADER` */
  key(engine: Pick<NativeEngine, "hashKey">, keyspace: PlannedKeyspace, key: Key): PlannedKey {
    const own = copyKey(key);
    const known = this.byKeyspace.get(keyspace.number) ?? new Map<KeyIdentity, PlannedKey>();
    const found = known.get(keyIdentity(own));
    if (found !== undefined) return found;
    if (this.keys.length >= TRANSACTION_KEYS_MAX)
      throw tooLarge(`has more than ${TRANSACTION_KEYS_MAX} keys`);
    const planned = planKey(engine, keyspace, own);
    this.byKeyspace.set(keyspace.number, known.set(planned.identity, planned));
    this.keys.push(planned);
    return planned;
  }

  /** `added` counts bytes that are not in the plan yet. @throws `TRANSACTION_TOO_LARGE` */
  checkSize(added = 0): void {
    const bytes = this.keys.reduce((sum, key) => sum + key.bytes, added);
    if (bytes > TRANSACTION_BYTES_MAX)
      throw tooLarge(`takes ${bytes} bytes, and the limit is ${TRANSACTION_BYTES_MAX}`);
  }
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

/** The order in which all coordinators lock keys. The last key is the home key. */
export function inLockOrder(keys: readonly PlannedKey[]): PlannedKey[] {
  return [...keys].sort(
    (a, b) => a.keyspace.rank - b.keyspace.rank || a.route - b.route || a.hash - b.hash,
  );
}

function tooLarge(problem: string): RaftKVError {
  const message = `the transaction ${problem}. Split it into smaller transactions`;
  return new RaftKVError("TRANSACTION_TOO_LARGE", message);
}
