/** Native shard support of the simulated engine. */
import { RaftKVError } from "../../ts/base/errors.ts";
import { loadBinding } from "../../ts/replica/addon/binding.ts";
import type {
  ChangeQuery,
  ExpiryLimits,
  HandoffSize,
  NativeEngine,
  NativeShardCursor,
  NativeShardInfo,
  NativeShardState,
  NativeShardSummary,
  TrackedRecord,
} from "../../ts/replica/addon/engine-types.ts";
import { RUN_OUTCOME } from "../../ts/replica/addon/frames.ts";
import type { Page } from "../../ts/replica/addon/pages.ts";
import type { StandaloneShard } from "../../ts/replica/addon/standalone-shard.ts";
import { EngineCore } from "./engine-core.ts";
import { eventFrames, stamped } from "./frames.ts";
import type { Outcome } from "./group.ts";
import type { OpenShard } from "./open-shard.ts";

/** How long a deposed leader may still believe that it leads. */
const STALE_LEADER_MS_MAX = 30;
/** Probability that entries are applied between two calls from the JS runtime. */
const APPLY_PROBABILITY = 0.1;
/** Probability that a page's keys are evicted to disk. */
const EVICTED_PROBABILITY = 0.3;

/** Probability that a non-blocking lookup finds the state locked, and the longest lookup delay. */
const IS_CHANGING = 0.3;
const LOOKUP_MS_MAX = 20;

/** The outcome of commands passed to the JS runtime. */
export interface RunResult {
  readonly outcome: keyof typeof RUN_OUTCOME;
  readonly results: Uint8Array;
  /** The sender's event, if the engine applied the commands as puts. */
  readonly putAnswers?: Buffer;
}

const NOTHING = new Uint8Array(0);
const OUTCOMES = Object.keys(RUN_OUTCOME) as (keyof typeof RUN_OUTCOME)[];

/** One shard's part of a log entry. */
export interface ProposedPart {
  readonly id: number;
  readonly number: number;
  readonly body: Uint8Array;
  readonly replies: Uint8Array;
}

interface Run {
  readonly group: number;
  readonly over: (ran: RunResult) => void;
}

/**
 * The leader's JS runtime executes commands, and every member applies the logged mutations. The
 * state is the real Rust implementation. It may be ahead of the events delivered to the runtime,
 * and may advance between two calls.
 */
export class NativeShardEngine extends EngineCore {
  /** Executing commands, by ticket. */
  private readonly runs = new Map<number, Run>();

  /** Whether this node believes that it leads the shard. */
  runsCommandsOf(shard: number): boolean {
    return this.isAwake && this.shards.has(shard) && this.knownLeader(shard) === this.node;
  }

  /** Passes commands to the JS runtime. `follows` is the sender's preceding batch, or 0. */
  run(
    group: number,
    entry: Uint8Array,
    follows: number,
    wantsResults: boolean,
    over: Run["over"],
  ): void {
    const ticket = this.world.ticket();
    const bytes = stamped(entry, this.groupTime(group), this.world.time.random());
    this.runs.set(ticket, { group, over });
    this.world.trace("is to run", this.node, group, ticket, follows);
    this.push(eventFrames.run(group, { ticket, follows, wantsResults }, bytes));
  }

  completeRun(ticket: number, outcome: number, results: Uint8Array): boolean {
    const run = this.runs.get(ticket);
    this.runs.delete(ticket);
    this.world.trace("has run", this.node, ticket, outcome);
    run?.over({ outcome: OUTCOMES[outcome] ?? "unknown", results: results.slice() });
    return run !== undefined;
  }

  override stop(): void {
    super.stop();
    for (const { group } of [...this.runs.values()]) this.endRuns(group);
  }

  protected override endRuns(group: number): void {
    for (const [ticket, run] of this.runs) {
      if (run.group !== group) continue;
      this.runs.delete(ticket);
      run.over({ outcome: "unknown", results: NOTHING });
    }
  }

  propose(
    id: number,
    number: number,
    entry: Uint8Array,
    byteLength: number,
    replies?: Uint8Array | null,
  ): void {
    // The caller reuses its buffers.
    const body = Uint8Array.from(entry.subarray(0, byteLength));
    this.proposeParts([{ id, number, body, replies: replies ? Buffer.from(replies) : NOTHING }]);
  }

  proposeJoint(
    ids: readonly number[],
    numbers: readonly number[],
    entries: readonly Uint8Array[],
  ): void {
    this.proposeParts(
      ids.map((id, at) => ({ id, number: numbers[at]!, body: entries[at]!, replies: NOTHING })),
    );
  }

  protected proposeParts(parts: readonly ProposedPart[]): void {
    const shards = parts.map(({ id }) => this.shards.get(id));
    const open = this.openOf(parts[0]!.id);
    const group = this.world.groups.get(shards[0]?.group ?? parts[0]!.id);
    const { time } = this.world;
    const areHere = shards.every((shard) => shard !== undefined && shard.group === group?.id);
    if (!areHere || group?.leader !== this.node || open?.ready !== group.term) {
      // A deposed leader's proposal never commits, even if it has been elected again.
      const wait = open === undefined ? 0 : time.between(0, STALE_LEADER_MS_MAX);
      time.schedule(this.owner, wait, () => {
        for (const { id, number } of parts) this.push(eventFrames.notTaken(id, number, false));
      });
      return;
    }
    const done = parts.map(({ id, number, replies }, at) => {
      const shard = shards[at]!;
      shard.undecided++;
      return (outcome: Outcome, index: number) => {
        shard.undecided--;
        const isToCome =
          outcome === "applied" && this.shards.get(id) === shard && open.deliveredIndex < index;
        if (isToCome) shard.proposals.set(index, { number, replies });
        else this.push(eventFrames.notTaken(id, number, outcome !== "lost"));
      };
    });
    group.appendParts(
      parts.map(({ id, body }) => ({ shard: id, body })),
      done,
    );
  }

  isAttemptOpen(group: number, ...asked: Parameters<StandaloneShard["isAttemptOpen"]>): boolean {
    return this.shard(group)?.isAttemptOpen(...asked) ?? false;
  }

  findRecord(group: number, key: Uint8Array): Buffer | null {
    return this.shard(group)?.findRecord(key) ?? null;
  }

  tryFindRecord(group: number, key: Uint8Array): Buffer | null | false {
    return this.world.time.chance(IS_CHANGING) ? false : this.findRecord(group, key);
  }

  async fetchRecord(): Promise<undefined> {
    const { time } = this.world;
    await time.pause(this.owner, time.between(0, LOOKUP_MS_MAX));
  }

  async findRecords(group: number, keys: Uint8Array): Promise<Buffer> {
    await this.fetchRecord();
    const found: Uint8Array[] = [];
    const sought = Buffer.from(keys);
    // Return at most three records, to exercise partial responses.
    for (let at = 0; at < sought.length && found.length < 2 * 3;) {
      const length = sought.readUInt32LE(at);
      const record = this.findRecord(group, sought.subarray(at + 4, at + 4 + length));
      const bytes = Buffer.alloc(4);
      bytes.writeUInt32LE(record?.length ?? 0);
      found.push(bytes, record ?? NOTHING);
      at += 4 + length;
    }
    return Buffer.concat(found);
  }

  findChunks(group: number, key: Uint8Array, numbers: readonly number[]): Buffer {
    return this.shard(group)?.findChunks(key, [...numbers]) ?? Buffer.alloc(0);
  }

  precheckCommand(
    group: number,
    ...asked: Parameters<StandaloneShard["precheckCommand"]>
  ): Buffer | null {
    return this.shard(group)?.precheckCommand(...asked) ?? null;
  }

  async collectDue(
    group: number,
    now: number,
    isTold: boolean,
    portion: ExpiryLimits,
  ): Promise<Buffer> {
    const { time } = this.world;
    await time.pause(this.owner, time.between(0, LOOKUP_MS_MAX));
    return this.shard(group)?.collectDue(now, isTold, ...portion) ?? Buffer.alloc(12);
  }

  findId(group: number, key: Uint8Array, name: Uint8Array): Buffer | null {
    return this.shard(group)?.findId(key, name) ?? null;
  }

  listIds(group: number, start: number, end: number, after: number, from: number): Buffer | null {
    return this.shard(group)?.listIds(start, end, after, from) ?? null;
  }

  excessIdSessions(group: number): Buffer | null {
    return this.shard(group)?.excessIdSessions() ?? null;
  }

  mayBeLocked(group: number, key: Uint8Array): boolean {
    return this.shard(group)?.mayBeLocked(key) ?? true;
  }

  describeTransactions(group: number): Buffer | null {
    return this.shard(group)?.describeTransactions() ?? null;
  }

  handoffSize(group: number, start: number, end: number): HandoffSize {
    return this.shard(group)?.handoffSize(start, end) ?? { bytes: 0, senders: [] };
  }

  groupTime(group: number): number {
    return this.shards.get(group)?.time.now ?? 0;
  }

  resumeTimeFrom(group: number, time: number): void {
    this.shards.get(group)?.time.advanceTo(time);
  }

  trackRecord(key: Uint8Array): TrackedRecord {
    return new (loadBinding().NativeTrackedRecord)(key);
  }

  refreshRecord(group: number, seen: TrackedRecord, waits: boolean): boolean | Buffer | null {
    if (!waits && this.world.time.chance(IS_CHANGING)) return false;
    const shard = this.shard(group);
    if (!shard) seen.forget();
    return shard?.refreshRecord(seen) ?? null;
  }

  /** Simulated shards stay far below the size at which this is asked. */
  dominantKeyBytes(): number {
    return 0;
  }

  shardSummary(group: number): NativeShardSummary | null {
    return this.shardInfo(group);
  }

  shardInfo(group: number): NativeShardInfo | null {
    return this.shard(group)?.info() ?? null;
  }

  copyShard(
    group: number,
    transfer: number,
    after: number,
    from: number,
    maxBytes: number,
    waits: boolean,
  ): Page {
    return this.page(waits, () => this.shard(group)?.copy(transfer, after, from, maxBytes));
  }

  /** Sometimes simulates a background read, with a delay before and after it. */
  protected page(waits: boolean, read: () => Buffer | null | undefined): Page {
    if (waits || !this.world.time.chance(EVICTED_PROBABILITY)) return read() ?? null;
    return this.fetchRecord()
      .then(() => read() ?? null)
      .finally(() => this.fetchRecord());
  }

  pendingHookEvents(
    group: number,
    after: number,
    from: number,
    maxBytes: number,
    hasViews: boolean,
  ): Buffer | null {
    return this.shard(group)?.pendingHookEvents(after, from, maxBytes, hasViews) ?? null;
  }

  changes(
    group: number,
    after: number,
    known: number,
    maxBytes: number,
    unwanted?: Uint32Array | null,
  ): Buffer | null {
    this.checkOpen();
    return this.shard(group)?.changes(after, known, maxBytes, unwanted) ?? null;
  }

  isCurrent(group: number): boolean {
    const open = this.openOf(group);
    return open !== undefined && open.deliveredIndex >= open.openedAt;
  }

  async waitForChanges(group: number, after: number, wait: number): Promise<boolean> {
    const { time } = this.world;
    for (const end = time.now + wait; time.now < end && this.shards.has(group);) {
      // The resume index is at offset 1.
      if ((this.changes(group, after, 0, 0)?.readDoubleLE(1) ?? after) > after) return true;
      await time.pause(this.owner, time.between(1, LOOKUP_MS_MAX));
    }
    return false;
  }

  currentRecords(group: number, from: number, now: number, maxBytes: number, waits: boolean): Page {
    this.checkOpen();
    return this.page(waits, () => this.shard(group)?.currentRecords(from, now, maxBytes));
  }

  shardKeys(group: number, from: number, limit: number, now: number, waits: boolean): Page {
    return this.page(waits, () => this.shard(group)?.keys(from, limit, now));
  }

  listShard(...args: Parameters<NativeEngine["listShard"]>): Page {
    const [group, start, end, lower, upper, reverse, limit, now, waits, index] = args;
    const list = () =>
      this.shard(group)?.list(start, end, lower, upper, reverse, limit, now, index);
    return this.page(waits, list);
  }

  selectKeys(...args: Parameters<NativeEngine["selectKeys"]>): Page {
    const [group, start, end, lower, upper, limit, countAt, waits, index] = args;
    const select = () => this.shard(group)?.select(start, end, lower, upper, limit, countAt, index);
    return this.page(waits, select);
  }

  currentRecordsWithin(...args: Parameters<NativeEngine["currentRecordsWithin"]>): Page {
    const [group, from, lower, upper, maxBytes, waits] = args;
    this.checkOpen();
    const read = () => this.shard(group)?.currentRecordsWithin(from, lower, upper, maxBytes);
    return this.page(waits, read);
  }

  readShard(group: number, from: number, now: number): NativeShardCursor | null {
    return this.shard(group)?.read(from, now) ?? null;
  }

  readChanges(group: number, query: ChangeQuery): NativeShardCursor | null {
    return this.shard(group)?.readChanges(query) ?? null;
  }

  async shardChecksum(group: number, index: number): Promise<string | null> {
    const { time } = this.world;
    for (const end = time.now + 5_000; time.now < end && this.shards.has(group);) {
      if ((this.openOf(group)?.deliveredIndex ?? 0) >= index) break;
      await time.pause(this.owner, 10);
    }
    return this.shards.get(group)?.state.checksumAt(index) ?? null;
  }

  damaged(): null {
    return null;
  }

  snapshotProgress(): [] {
    return [];
  }

  async requireFeatureLevel(): Promise<void> {}

  async scrub(): Promise<boolean> {
    return true;
  }

  shardState(group: number): NativeShardState | null {
    return this.shard(group)?.state() ?? null;
  }

  beginRebuild(group: number): number {
    throw this.differs(group);
  }

  addToRebuild(group: number): Promise<void> {
    return Promise.reject(this.differs(group));
  }

  endRebuild(group: number): void {
    throw this.differs(group);
  }

  rebuildShard(group: number): Promise<boolean> {
    return Promise.reject(this.differs(group));
  }

  private checkOpen(): void {
    if (!this.isRunning) throw new RaftKVError("CLOSED", "the engine is closed");
  }

  /** Fails the run: in the simulation, replicas diverge only through a bug. */
  private differs(group: number): Error {
    const error = new Error(`the state of group ${group} on node ${this.node} is said to differ`);
    this.world.time.fail(error);
    return error;
  }

  /** Returns a shard's state, sometimes applying more entries first. */
  private shard(id: number): StandaloneShard | null {
    const shard = this.shards.get(id);
    if (shard === undefined) return null;
    const group = this.world.groups.get(shard.group);
    if (group !== undefined && this.world.time.chance(APPLY_PROBABILITY))
      this.deliverEntries(group, this.open.get(shard.group)!);
    return this.shards.get(id)?.state ?? null;
  }

  /** Applies a part and reports the result if this node proposed it. */
  protected override apply(shard: OpenShard, index: number, entry: Uint8Array): void {
    const { id, state, proposals } = shard;
    const { changes } = state.info();
    const told = state.apply(index, entry);
    const proposal = proposals.get(index);
    proposals.delete(index);
    if (proposal === undefined) return;
    this.push(eventFrames.taken(id, { number: proposal.number, index, since: changes }, told));
    if (told.length === 0) this.reply(shard.group, index, Buffer.from(proposal.replies));
  }

  /** Sends the replies of an accepted entry before the JS runtime knows of it. */
  private reply(id: number, index: number, replies: Buffer): void {
    const group = this.world.groups.get(id);
    if (group === undefined || replies.length === 0) return;
    this.publishCommitIndex(group, index);
    for (let at = 0; at < replies.length;) {
      const [ticket, start] = [Number(replies.readBigUInt64LE(at)), at + 12];
      at = start + replies.readUInt32LE(at + 8);
      this.completeRun(ticket, RUN_OUTCOME.done, replies.subarray(start, at));
    }
  }
}
