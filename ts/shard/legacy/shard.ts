/** The state machine of a legacy shard. */
import { decodeValue, encodeValue, isPrimitive } from "../../base/codec/index.ts";
import {
  type ChecksumPass,
  type Command,
  EncodedResult,
  type EntryContext,
  type PARKED,
  type ReadGate,
  Refusal,
  type Result,
  type RetainedResults,
  type SnapshotWriter,
} from "../../replica/machine/machine.ts";
import type { CommandCheck } from "../module/command.ts";
import { describeThrown } from "../module/describe.ts";
import type { ValuePerKey } from "../module/module.ts";
import type { ShardObserver } from "../module/observer.ts";
import { QUERY_CONTEXT, runQuery } from "../module/query.ts";
import type { KeyIdentity, KeyIndex, ShardEntry } from "../protocol/entry.ts";
import type { HostedShard, LookupKey } from "../protocol/hosted-shard.ts";
import { movedTo, outsideRefusal } from "../protocol/ownership.ts";
import { unreadableRefusal } from "../protocol/refusals.ts";
import type { PlacedReply, StatisticsReply } from "../protocol/requests.ts";
import type { HashRange } from "../protocol/status.ts";
import { LegacyBackupScan } from "./backup-scan.ts";
import { ShardChecksum } from "./checksum.ts";
import { commandLength, Executor } from "./executor.ts";
import { outOfOrderRefusal } from "./parked-commands.ts";
import { answerRead } from "./reads.ts";
import { previewPlace } from "./restore.ts";
import { applyKeyless } from "./shard-commands.ts";
import { ShardSnapshotReader, ShardSnapshotWriter } from "./snapshot.ts";
import { ShardState } from "./state.ts";
import type { ShardStatus } from "./status.ts";
import { receivingOf } from "./transfer-receiver.ts";

/** Entries that a shard counts, or removes from the key index, per cleanup step. */
const CLEANUP_ENTRIES_PER_STEP = 64;

/** Constructor options of a legacy shard. */
export interface LegacyShardOptions {
  readonly keyspace: string;
  readonly group: number;
  readonly module: ValuePerKey;
  /** The key index of the keyspace on this node. */
  readonly index: KeyIndex;
  /** The initial range; `null` for the receiver of a split. */
  readonly range: HashRange | null;
  /** The retry results of the shard's group. */
  readonly retained: RetainedResults;
  readonly observer?: ShardObserver;
}

/**
 * A shard whose log holds commands, which every replica executes on its own JavaScript state.
 *
 * It is deterministic except for node-local data (load, observer). No command, query or callback
 * can make it throw.
 */
export class LegacyShard implements HostedShard {
  readonly keyspace: string;
  readonly group: number;
  loadPerQueryToMissingKey = 0;
  isListed = true;
  queryContext = QUERY_CONTEXT;
  expiry = null;
  gate: ReadGate | null = null;
  private state: ShardState;
  private reader: ShardSnapshotReader | null = null;
  private module: ValuePerKey;
  private readonly executor: Executor;

  constructor(options: LegacyShardOptions) {
    const { keyspace, group, module, index, range, retained, observer } = options;
    this.keyspace = keyspace;
    this.group = group;
    this.module = module;
    this.executor = new Executor(keyspace, module, observer ?? null);
    this.state = new ShardState(this, keyspace, group, index, range, retained);
  }

  replaceModule(module: ValuePerKey): void {
    this.module = module;
    this.executor.module = module;
  }

  get observer(): ShardObserver | null {
    return this.executor.observer;
  }

  set observer(observer: ShardObserver | null) {
    this.executor.observer = observer;
  }

  set check(check: CommandCheck | null) {
    this.executor.check = check;
  }

  /** Called the first time a command sets a TTL, which legacy shards ignore. */
  set onTtlIgnored(callback: () => void) {
    this.executor.onTtlIgnored = callback;
  }

  has({ hash }: ShardEntry): boolean {
    return this.isListed && this.owns(hash);
  }

  owns(hash: number): boolean {
    const { state } = this;
    return hash >= state.start && hash < state.end;
  }

  get range(): HashRange {
    return { start: this.state.start, end: this.state.end };
  }

  /** The refusal for a hash that the shard does not own. */
  refusalFor(hash: number): Refusal {
    return outsideRefusal(this.state, hash);
  }

  movedTo(hash: number): number | null {
    return movedTo(this.state, hash);
  }

  get statusName(): ShardStatus["type"] {
    return this.state.status.type;
  }

  apply(command: Command, context: EntryContext): Result | typeof PARKED {
    const { state } = this;
    if (state.parking.count > 0) state.parking.expire(context);
    if (command.keyStart === command.argumentStart) {
      return applyKeyless(state, this.executor, command, context);
    }
    const { hash } = command;
    if (hash >= state.start && hash < state.end) {
      const { retained } = state;
      if (retained.awaitingRetry > 0 && retained.wouldOvertake(command)) return outOfOrderRefusal();
      return this.executor.runOnKey(state, command, context);
    }
    const receiving = receivingOf(state, hash);
    if (receiving === null) return outsideRefusal(state, hash);
    if (receiving.ordered && state.retained.wouldOvertake(command)) return outOfOrderRefusal();
    return this.park(command, context.now);
  }

  answer(entry: ShardEntry, argument: unknown): unknown {
    return runQuery(
      this.keyspace,
      this.module,
      this.state,
      entry,
      argument,
      this.executor.observer,
      this.queryContext,
    );
  }

  answerMissing(): undefined {
    this.state.load += this.loadPerQueryToMissingKey;
  }

  /** Finds an owned entry by its hashes, ignoring tombstones. */
  find(hash: number, fingerprint: number, identity: KeyIdentity): ShardEntry | undefined {
    if (!this.owns(hash)) return undefined;
    const entry = this.state.table.find(hash, fingerprint | 0, identity);
    return entry === undefined || entry.value === undefined ? undefined : entry;
  }

  lookUp({ hash, fingerprint, identity }: LookupKey): ShardEntry | undefined {
    return this.find(hash, fingerprint, identity);
  }

  takeLoad(): number {
    const { load } = this.state;
    this.state.load = 0;
    return load;
  }

  statistics(): StatisticsReply {
    const { keys, size, load } = this.state;
    return { type: "statistics", keys, size, load };
  }

  query(request: Uint8Array): Result {
    try {
      const reply = answerRead(this, this.state, decodeValue(request));
      if (reply instanceof Refusal) return reply;
      return isPrimitive(reply) ? (reply as Result) : new EncodedResult(encodeValue(reply));
    } catch (thrown) {
      return new Refusal("REJECTED", `the request cannot be read: ${describeThrown(thrown)}`);
    }
  }

  snapshot(): SnapshotWriter {
    return new ShardSnapshotWriter(this.state);
  }

  ownedEntries(from: number, pieceBytes?: number): LegacyBackupScan | Refusal {
    if (!this.owns(from)) return outsideRefusal(this.state, from);
    return new LegacyBackupScan(this.state, from, pieceBytes);
  }

  previewPlace(entries: Uint8Array): PlacedReply | undefined {
    return previewPlace(this.state, entries);
  }

  reset(): void {
    const { keyspace, group, index, retained } = this.state;
    this.close();
    // Dropped entries would become visible again if the new state owned their range.
    this.state.garbage.clearAll();
    this.state = new ShardState(this, keyspace, group, index, null, retained);
    this.reader = new ShardSnapshotReader(this.state);
  }

  restore(piece: Uint8Array): void {
    this.reader?.read(piece);
  }

  restored(): void {
    this.reader?.finish();
    this.reader = null;
  }

  /** Drops all entries. Subsequent `tidy` calls remove them from the key index. */
  close(): void {
    this.state.own(0, 0);
    this.state.drop(0, Number.POSITIVE_INFINITY);
  }

  tidy(): boolean {
    const { garbage, copying } = this.state;
    if (!garbage.isEmpty) garbage.clear(CLEANUP_ENTRIES_PER_STEP);
    else copying?.tally.count(CLEANUP_ENTRIES_PER_STEP);
    return !garbage.isEmpty || copying?.tally.isComplete === false;
  }

  checksum(): ChecksumPass {
    return new ShardChecksum(this.state);
  }

  private park(command: Command, now: number): Refusal | typeof PARKED {
    try {
      return this.state.parking.park(command, commandLength(command), now);
    } catch (thrown) {
      return unreadableRefusal(thrown);
    }
  }
}
