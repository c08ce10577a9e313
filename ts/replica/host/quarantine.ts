/** Takes a diverged or corrupt replica out of service until it is rebuilt from its leader. */
import { SLICE_MS, Slice, scheduler } from "../../base/flow/scheduler.ts";
import type { NativeEngine } from "../addon/engine.ts";
import { copyEvent, type EventBuffer, readLong, toEventBuffer } from "../addon/event-buffer.ts";
import { EVENT, EVENT_TYPE, RUN_OUTCOME } from "../addon/frames.ts";

/** Bytes of entries buffered while a replica is rebuilt from its leader's state. */
const REBUILD_KEPT_BYTES_MAX = 64 * 1024 * 1024;

/** The part of `Replica` that a quarantine needs. */
export interface QuarantinedReplica {
  readonly group: number;
  applied: number;
  quarantine: Quarantine | null;
  reset(): void;
  restore(piece: Uint8Array): void;
  restored(): void;
}

/** The host services that a quarantine needs. */
export interface QuarantineContext {
  readonly engine: Pick<NativeEngine, "failSnapshot">;
  /** Handles an event as for any replica. */
  step(type: number, from: EventBuffer, payload: number): void;
  /** The replica may serve again. `term` is set if this node is the leader. */
  released(term: number | null): void;
  /** This node was elected, in this term. */
  elected(term: number): void;
}

/**
 * A quarantined replica serves no requests. Its log is intact, so it still votes; if it is elected,
 * the engine grants no lease until the host reports that it is ready.
 */
export interface Quarantine {
  /** Whether results are withheld from local callers. */
  readonly isSilent: boolean;
  /** Whether the state is unreadable, and so unusable even as a last resort. */
  readonly isLost: boolean;
  /** A state of this index or a later one can be installed. */
  readonly from: number;
  /** Intercepts an event. Returns `true` if the host must not handle it. */
  take(type: number, from: EventBuffer, payload: number): boolean;
  /** Buffers a piece of the leader's state. A first piece discards earlier ones. */
  add(piece: Uint8Array, isFirst: boolean): Promise<void>;
  /**
   * Installs the buffered state, which was taken at `index`, and replays later entries. Returns
   * `false` if those entries are no longer available.
   */
  install(index: number): Promise<boolean>;
  /** Accepts the local state because no other replica is left to compare it with. */
  trust(): void;
  /** Ends the quarantine without notification, when the replica is replaced or closed. */
  end(): void;
}

/**
 * Quarantines a replica whose state is in JavaScript. Entries are still applied, so that it could
 * serve if all other replicas were lost. They are also buffered for replay on the leader's state.
 */
export class CommandLogQuarantine implements Quarantine {
  isSilent = true;
  readonly isLost = false;
  private readonly replica: QuarantinedReplica;
  private readonly context: QuarantineContext;
  private pieces: Uint8Array[] = [];
  private buffered: Uint8Array[] = [];
  private bufferedBytes = 0;
  /** All entries after this index are buffered. */
  private since: number;
  private isInstalling = false;
  private term: number | null = null;
  private isOver = false;

  constructor(replica: QuarantinedReplica, context: QuarantineContext) {
    this.replica = replica;
    this.context = context;
    this.since = replica.applied;
  }

  get from(): number {
    return this.since;
  }

  take(type: number, from: EventBuffer, payload: number): boolean {
    switch (type) {
      case EVENT_TYPE.entry:
      case EVENT_TYPE.entrySkipped:
        this.bufferEvent(from, payload);
        return this.isInstalling;
      case EVENT_TYPE.beginSnapshot: {
        const why = "the replica is being rebuilt";
        this.context.engine.failSnapshot(this.replica.group, readLong(from.words, payload), why);
        return true;
      }
      case EVENT_TYPE.leaderReady:
        this.term = readLong(from.words, payload);
        if (!this.isInstalling) this.context.elected(this.term);
        return true;
      case EVENT_TYPE.leaderChanged:
        this.term = null;
        return false;
      case EVENT_TYPE.installSnapshot:
        // The leader's snapshot replaces the state anyway.
        this.end();
        return false;
      default:
        return false;
    }
  }

  async add(piece: Uint8Array, isFirst: boolean): Promise<void> {
    if (isFirst) this.pieces = [];
    this.pieces.push(piece);
  }

  async install(index: number): Promise<boolean> {
    const { replica } = this;
    const pieces = this.pieces.splice(0);
    if (this.isTooOld(index)) return false;
    this.isInstalling = true;
    this.isSilent = true;
    replica.reset();
    let slice = new Slice(SLICE_MS, performance.now());
    for (const piece of pieces) {
      replica.restore(piece);
      if (slice.isOver()) slice = await scheduler.nextSlice("background");
      if (this.isTooOld(index)) return false;
    }
    replica.applied = index;
    this.isSilent = false;
    replica.restored();
    while (this.buffered.length > 0) {
      // Entries that arrive while yielding are appended to the buffer.
      for (const event of this.buffered.splice(0, 64)) this.replay(event);
      if (slice.isOver()) slice = await scheduler.nextSlice("background");
      if (this.isTooOld(index)) return false;
    }
    this.release();
    return true;
  }

  /** Whether a state at this index can no longer be installed. */
  private isTooOld(index: number): boolean {
    return this.isOver || index < this.since;
  }

  trust(): void {
    if (!this.isOver && !this.isInstalling) this.release();
  }

  end(): void {
    this.isOver = true;
    this.buffered = [];
    if (this.replica.quarantine === this) this.replica.quarantine = null;
  }

  private release(): void {
    const { term } = this;
    this.end();
    this.context.released(term);
  }

  private bufferEvent(from: EventBuffer, payload: number): void {
    const event = copyEvent(from, payload);
    const { length } = event;
    if (this.bufferedBytes + length > REBUILD_KEPT_BYTES_MAX) {
      // The state requested so far is now too old. The next attempt starts from here.
      this.buffered = [];
      this.bufferedBytes = 0;
      this.since = readLong(from.words, payload) - 1;
    }
    this.buffered.push(event);
    this.bufferedBytes += length;
  }

  private replay(event: Uint8Array): void {
    this.bufferedBytes -= event.length;
    const from = toEventBuffer(event);
    if (readLong(from.words, EVENT.rest) <= this.replica.applied) return;
    this.context.step(from.words[EVENT.type] as number, from, EVENT.rest);
  }
}

const NOTHING = new Uint8Array(0);

/** The host services that a native quarantine needs. */
export interface NativeQuarantineContext extends Pick<QuarantineContext, "released" | "elected"> {
  readonly engine: Pick<
    NativeEngine,
    "beginRebuild" | "addToRebuild" | "rebuildShard" | "endRebuild" | "completeRun"
  >;
}

/** Quarantines a native replica. The engine buffers and installs the leader's state. */
export class NativeQuarantine implements Quarantine {
  readonly isSilent = true;
  isLost: boolean;
  from: number;
  private readonly replica: Pick<QuarantinedReplica, "group" | "quarantine">;
  private readonly context: NativeQuarantineContext;
  private term: number | null = null;

  constructor(
    replica: Pick<QuarantinedReplica, "group" | "quarantine">,
    context: NativeQuarantineContext,
    isLost: boolean,
  ) {
    this.isLost = isLost;
    this.replica = replica;
    this.context = context;
    this.from = this.begin();
  }

  take(type: number, from: EventBuffer, payload: number): boolean {
    switch (type) {
      case EVENT_TYPE.run:
        this.context.engine.completeRun(readLong(from.words, payload), RUN_OUTCOME.notRun, NOTHING);
        return true;
      case EVENT_TYPE.leaderReady:
        this.term = readLong(from.words, payload);
        this.context.elected(this.term);
        return true;
      case EVENT_TYPE.leaderChanged:
        this.term = null;
        return false;
      case EVENT_TYPE.stateLost:
        this.isLost = true;
        return true;
      default:
        return false;
    }
  }

  async add(piece: Uint8Array, isFirst: boolean): Promise<void> {
    try {
      await this.context.engine.addToRebuild(this.replica.group, piece, isFirst);
    } catch (error) {
      // If the engine has reopened the group, the rebuild must be started again.
      this.beginAgain();
      throw error;
    }
  }

  async install(index: number): Promise<boolean> {
    const isDone = await this.context.engine.rebuildShard(this.replica.group, index);
    if (isDone) this.trust();
    else this.beginAgain();
    return isDone;
  }

  trust(): void {
    if (this.replica.quarantine !== this) return;
    const { term } = this;
    this.end();
    this.context.released(term);
  }

  end(): void {
    if (this.replica.quarantine !== this) return;
    this.replica.quarantine = null;
    this.context.engine.endRebuild(this.replica.group);
  }

  private beginAgain(): void {
    if (this.replica.quarantine === this) this.from = this.begin();
  }

  private begin(): number {
    return this.context.engine.beginRebuild(this.replica.group) ?? 0;
  }
}
