/** The replica of a shard or a group on this node. */
import { withLegacyRules } from "../../base/codec/legacy-rules.ts";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { HASH_END } from "../../base/limits.ts";
import { readLong } from "../addon/event-buffer.ts";
import { BATCH, ENTRY, FLAG_HOST, FLAG_RETRY, KEY_LENGTH_MASK, RECORD } from "../addon/frames.ts";
import { Checksum } from "../machine/checksum.ts";
import { ReplicaContext } from "../machine/context.ts";
import {
  type ChecksumPass,
  type Command,
  type CommandOrigin,
  PARKED,
  Refusal,
  type Result,
  type StateCopy,
  type StateMachine,
} from "../machine/machine.ts";
import { NativeMachine } from "../machine/native-machine.ts";
import type { RetainedBatch, SessionImage, Sessions } from "../machine/sessions.ts";
import { AppliedIndex } from "./applied-index.ts";
import { type ForwardedResults, LATE } from "./forwarded-results.ts";
import type { Leases } from "./leases.ts";
import type { Quarantine } from "./quarantine.ts";
import type { ReadIndexRounds } from "./read-index.ts";

/** This node's session, as it appears in batches. */
export interface SelfIdentity {
  readonly node: number;
  readonly incarnation: number;
}

/** Delivers a result to a local caller. */
export type SettleRequest = (request: number, result: Result) => void;

/** Applies log commands that are addressed to the host rather than the state machine. */
export interface HostCommandRunner {
  command(replica: Replica, command: Command, index: number): Result;
}

/** The host services that a replica needs. */
export interface ReplicaServices {
  readonly self: SelfIdentity;
  readonly leases: Leases;
  readonly readIndex: ReadIndexRounds;
  readonly forwarded: ForwardedResults;
  readonly checks: HostCommandRunner;
  readonly settle: SettleRequest;
  /** For a shard in a shared group, that group's replica. */
  readonly sharedGroup?: Replica | undefined;
}

interface Preamble {
  readonly format: 1;
  readonly now: number;
  readonly sessions: readonly SessionImage[];
}

/** The command that is being applied; one object, overwritten for each. */
class CurrentCommand {
  node = 0;
  incarnation = 0;
  request = 0;
  hash = 0;
  fingerprint = 0;
  bytes: Uint8Array = new Uint8Array(0);
  keyStart = 0;
  argumentStart = 0;
}

/**
 * Holds a group's state machine, sessions and leadership status, and applies its command log.
 *
 * Invariant: applying an entry depends only on its bytes and the state. Node-local concerns, such
 * as leadership and resolving callers' promises, never feed back into the machine.
 */
export class Replica {
  readonly group: number;
  readonly name: string;
  readonly machine: StateMachine;
  readonly sessions: Sessions;
  /** Slot of the group's lease, -1 until the engine has opened the group. */
  leaseSlot = -1;
  /** Whether this node leads and has applied all entries of earlier terms. */
  leading = false;
  /** Node id of the leader, 0 when none is known. */
  leader = 0;
  /** The term in which it leads. */
  term = 0;
  /** The last term in which `leading` became true. */
  ledTerm = 0;
  /** The last index at which the checksum matched the leader's. */
  verified = 0;
  /** Set while the replica is diverged or corrupt. */
  quarantine: Quarantine | null = null;
  /** How often it was quarantined. State that was read before a quarantine is suspect. */
  quarantines = 0;
  /** The shared group that this shard is in. Leadership and the lease are copied from it. */
  readonly sharedGroup: Replica | undefined;
  /** Called after entries were applied or a snapshot was installed. */
  onApplied: (() => void) | undefined;

  private readonly self: SelfIdentity;
  private readonly leases: Leases;
  private readonly readIndex: ReadIndexRounds;
  private readonly progress: AppliedIndex;
  private readonly forwarded: ForwardedResults;
  private readonly checks: HostCommandRunner;
  private readonly settleCaller: SettleRequest;
  private readonly context: ReplicaContext;
  private readonly command = new CurrentCommand();
  /** The number of commands passed to the machine. */
  private commands = 0;
  /** The last index whose state this leader has shown straight from the engine. */
  private exposed = 0;
  private awaitsPreamble = false;
  private isWhole = true;
  /** The value of `applied` when the last snapshot was installed. */
  private restoredAt = -1;

  constructor(
    group: number,
    name: string,
    machine: StateMachine,
    sessions: Sessions,
    services: ReplicaServices,
  ) {
    this.group = group;
    this.name = name;
    this.machine = machine;
    machine.gate = this;
    this.sessions = sessions;
    this.sharedGroup = services.sharedGroup;
    this.progress = services.sharedGroup?.progress ?? new AppliedIndex();
    this.self = services.self;
    this.leases = services.leases;
    this.readIndex = services.readIndex;
    this.forwarded = services.forwarded;
    this.checks = services.checks;
    this.settleCaller = services.settle;
    this.context = new ReplicaContext((origin, result) => this.settleParked(origin, result));
  }

  /** Index of the last entry that was applied. A native shard tracks it only while it leads. */
  get applied(): number {
    return this.progress.value;
  }

  set applied(index: number) {
    this.progress.value = index;
  }

  /** The machine, if it is native. */
  get native(): NativeMachine | null {
    return this.machine instanceof NativeMachine ? this.machine : null;
  }

  /** A counter for detecting state changes. */
  get changes(): number {
    return this.native?.changes ?? this.commands;
  }

  /** The last applied index, for both native and command-log machines. */
  get reached(): number {
    return this.native?.applied ?? this.applied;
  }

  /** Whether the group has a remote leader or a ready local one. */
  get isServed(): boolean {
    return this.leading || (this.leader !== 0 && this.leader !== this.self.node);
  }

  /**
   * Whether a linearizable read may be served immediately. A lease is not enough: another node or
   * a scan may have shown a committed entry that this host has not applied yet.
   */
  canRead(): boolean {
    const { leases, leaseSlot, applied } = this;
    if (!this.leading || applied < this.exposed) return false;
    return leases.holds(leaseSlot) && leases.missing(leaseSlot, applied) <= 0;
  }

  /** See `ReadGate.expose`. */
  expose(index: number): void {
    if (this.leading && index > this.exposed) this.exposed = index;
  }

  /**
   * Resolves when a linearizable read that starts now may be served: after pending entries are
   * applied or, without a lease, after a quorum check. Rejects if leadership is not confirmed.
   */
  readable(): Promise<void> {
    const { leases, leaseSlot, applied } = this;
    if (leases.holds(leaseSlot)) {
      const shown = Math.max(applied + leases.missing(leaseSlot, applied), this.exposed);
      return this.applies(shown);
    }
    return this.confirmed();
  }

  /** Resolves once this leader has applied an entry of its log. */
  applies(index: number): Promise<void> {
    return this.progress.wait(index, this.group);
  }

  /** Resolves once a quorum has confirmed this node's leadership, regardless of the lease. */
  confirmed(): Promise<void> {
    if (this.leading) return this.readIndex.wait(this.group);
    return Promise.reject(
      new RaftKVError("NO_LEADER", `this node does not lead group ${this.name}`),
    );
  }

  /** Lets the engine grant or hold read leases, unless the replica is quarantined. Idempotent. */
  allowReadLeases(): void {
    this.native?.allowReadLeases(this.whole);
  }

  /** Advances past an entry that has nothing to apply, or that a native shard has handled. */
  skipTo(index: number): void {
    this.progress.advance(index);
  }

  /** Closes the replica and rejects waiting reads. */
  end(): void {
    this.leading = false;
    this.leaseSlot = -1;
    this.progress.end(this.group);
    this.forwarded.end();
    this.readIndex.end(this.group);
  }

  /** The time of the last entry, in milliseconds since 1970. */
  get time(): number {
    return this.context.now;
  }

  /** Whether the state is consistent: neither partly restored nor quarantined. */
  get whole(): boolean {
    return this.isWhole && this.quarantine === null;
  }

  /** Whether no entry has followed the last snapshot, so the state may be ahead of `applied`. */
  get endsWithSnapshot(): boolean {
    return this.restoredAt === this.applied;
  }

  /** Applies the entry whose event body starts at word `at`. */
  apply(words: Int32Array, floats: DataView, bytes: Uint8Array, at: number): void {
    const index = readLong(words, at);
    const entry = at + 4;
    const now = floats.getFloat64((entry + ENTRY.now) * 4, true);
    const seed = entry + ENTRY.seed;
    this.context.enter(index, now, words[seed] as number, words[seed + 1] as number);
    this.sessions.now = this.context.now;
    let batch = entry + ENTRY.headerBytes / 4;
    for (let left = words[entry + ENTRY.batches] as number; left > 0; left--) {
      this.applyBatch(words, bytes, batch);
      batch += (words[batch + BATCH.length] as number) >> 2;
    }
    this.progress.advance(index);
  }

  /** The first snapshot piece, which holds the clock and the sessions. */
  preamble(): Uint8Array {
    const image: Preamble = {
      format: 1,
      now: this.context.now,
      sessions: this.sessions.image(),
    };
    return encodeValue(image);
  }

  /** Starts a snapshot of the replica's current state. */
  copy(): StateCopy {
    if (this.native !== null) return this.native.copy();
    const { applied: index } = this;
    const writer = this.machine.snapshot();
    let preamble: Uint8Array | null = this.preamble();
    return {
      index,
      next(bytes) {
        const piece = preamble ?? writer.next(bytes);
        preamble = null;
        return piece;
      },
      close: () => writer.close(),
    };
  }

  /** Starts a checksum of the present state: of the machine, the sessions and the clock. */
  checksum(): ChecksumPass {
    const own = new Checksum();
    own.addValue([this.context.now, ...this.sessions.positions()]);
    const pass = this.machine.checksum();
    return {
      next(bytes) {
        const checksum = pass.next(bytes);
        if (checksum === null) return null;
        own.addValue(checksum);
        return own.toString();
      },
      close: () => pass.close(),
    };
  }

  /** Starts to install a snapshot. */
  reset(): void {
    this.machine.reset();
    this.sessions.restore([]);
    this.forwarded.end();
    this.context.now = 0;
    this.awaitsPreamble = true;
    this.isWhole = false;
  }

  /** Takes the next piece of the snapshot that is being installed. */
  restore(piece: Uint8Array): void {
    if (!this.awaitsPreamble) {
      this.machine.restore(piece);
      return;
    }
    this.awaitsPreamble = false;
    const image = decodeValue(piece) as Preamble;
    this.context.now = image.now;
    this.sessions.restore(image.sessions);
  }

  /** Completes a snapshot install and delivers any results in it that local callers await. */
  restored(): void {
    this.machine.restored();
    this.isWhole = true;
    this.restoredAt = this.applied;
    const { node, incarnation } = this.self;
    for (const kept of this.sessions.within(0, HASH_END)) {
      if (kept.node !== node || kept.incarnation !== incarnation) continue;
      this.settleRequest(kept.request, kept.result);
    }
  }

  private applyBatch(words: Int32Array, bytes: Uint8Array, at: number): void {
    const node = readLong(words, at + BATCH.node);
    const incarnation = words[at + BATCH.incarnation] as number;
    const acknowledged = readLong(words, at + BATCH.acknowledged);
    const count = words[at + BATCH.records] as number;
    const number = readLong(words, at + BATCH.number);
    const batch = this.sessions.begin(node, incarnation, number, acknowledged, count);
    const own = node === this.self.node && incarnation === this.self.incarnation;
    const { command } = this;
    command.node = node;
    command.incarnation = incarnation;
    command.bytes = bytes;
    let record = at + BATCH.headerBytes / 4;
    for (let left = count; left > 0; left--) {
      command.request = acknowledged + ((words[record + RECORD.request] as number) >>> 0);
      command.hash = words[record + RECORD.hash] as number;
      command.fingerprint = words[record + RECORD.fingerprint] as number;
      const key = words[record + RECORD.key] as number;
      command.keyStart = record * 4 + RECORD.headerBytes;
      command.argumentStart = command.keyStart + (key & KEY_LENGTH_MASK);
      record += (words[record + RECORD.length] as number) >> 2;
      this.context.nextCommand();
      const result = this.applyCommand(batch, key);
      if (own) {
        if (result !== PARKED) this.settleRequest(command.request, result);
      } else if (result === PARKED) {
        this.forwarded.park(command);
      } else if (this.leading && result instanceof Refusal) {
        this.forwarded.refused(command, result);
      }
      forgetThrown(result);
    }
  }

  private applyCommand(batch: RetainedBatch | null, key: number): Result | typeof PARKED {
    const { command, sessions } = this;
    const { request, hash } = command;
    if (batch === null) {
      sessions.markStale(command);
      return LATE;
    }
    if ((key & FLAG_RETRY) !== 0) {
      const before = sessions.find(command.node, command.incarnation, request);
      if (before !== undefined) return before.result;
      if (sessions.isObsolete(command)) return LATE;
    }
    if ((key & FLAG_HOST) !== 0) {
      const done = this.checks.command(this, command, this.context.index);
      sessions.retain(batch, request, hash, done);
      return done;
    }
    this.commands++;
    // A logged command must have the result it had on the release that acknowledged it.
    const result = withLegacyRules(() => this.machine.apply(command, this.context));
    if (result === PARKED) {
      sessions.park(batch, request, hash);
    } else {
      sessions.retain(batch, request, hash, result);
    }
    return result;
  }

  /** Delivers a result to a local caller, unless the state is untrusted. */
  private settleRequest(request: number, result: Result): void {
    if (this.quarantine?.isSilent !== true) this.settleCaller(request, result);
  }

  private settleParked(origin: CommandOrigin, result: Result): void {
    this.sessions.retainLater(origin, result);
    const { node, incarnation } = this.self;
    if (origin.node === node && origin.incarnation === incarnation) {
      this.settleRequest(origin.request, result);
    } else {
      this.forwarded.settled(origin, result);
    }
    forgetThrown(result);
  }
}

/** Releases a delivered exception, because its result may be retained for a long time. */
function forgetThrown(result: Result | typeof PARKED): void {
  if (result instanceof Refusal) result.thrown = undefined;
}

/** Decodes a successful result. */
export function resultValue(result: Exclude<Result, Refusal>): unknown {
  if (typeof result !== "object" || result === null) return result;
  return decodeValue(result.bytes);
}
