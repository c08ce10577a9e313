/** The caller's side of snapshot reads. */

import { isMemberUnavailable, RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { Deadline, ENDED, pause, within, withinDeadline } from "../../base/flow/deadline.ts";
import { SNAPSHOT_IDLE_MS_MAX, SNAPSHOT_PAUSE_MS } from "../../base/limits.ts";
import {
  asError,
  type CallSettings,
  callError,
  OWN_CALL,
  overloadError,
  queryError,
  type SiteKeyspace,
  type SnapshotReads,
  siteOfRead,
  totalTimeoutMs,
} from "../../calls/call.ts";
import { REMOTE_READS_MAX } from "../../calls/read/reads.ts";
import {
  SNAPSHOT_CALL,
  type SnapshotAnswer,
  type SnapshotRead,
  SnapshotReadQueue,
  viewLost,
} from "../../calls/read/snapshot-reads.ts";
import { callWithBackpressure } from "../../calls/rpc/large-calls.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import type { SnapshotViews } from "../../cluster/snapshots/coordinator.ts";
import type { SnapshotKeyspaceId, SnapshotRequests } from "../../cluster/snapshots/requests.ts";
import type { SnapshotSettings } from "../../config/options/call-options.ts";
import { Refusal, type Result } from "../../replica/machine/machine.ts";
import { isBeingRestored } from "../../shard/protocol/refusals.ts";
import type { Core } from "../core/core.ts";

/** Unfinished snapshots of one process. */
export const SNAPSHOTS_MAX = 10_000;
/** Runs of one callback. */
export const SNAPSHOT_RUNS_MAX = 5;
/** How long a snapshot waits for its shards to have leaders. */
const OPEN_WAIT_MS = 10_000;
const OPEN_RETRY_MS = 20;
/** The wait after the first run that met a restore. Each further one waits this much longer. */
const RESTORE_WAIT_MS = 500;

/** The views of a snapshot, and the number of this process's callbacks that use them. */
interface SharedViews {
  readonly views: Promise<SnapshotViews>;
  users: number;
  renewals?: NodeJS.Timeout;
}

/** Opens, renews and releases the views of a process's snapshots, and runs their callbacks. */
export class Snapshots {
  /** Set on a member. */
  requests: SnapshotRequests | undefined;
  private readonly core: Core;
  private readonly entry: (name: string) => KeyspaceEntry | undefined;
  /** By their keyspaces, the requests for views that have not been sent, and those in flight. */
  private readonly waiting = new Map<string, SharedViews>();
  private readonly opening = new Map<string, Promise<unknown>>();
  private readonly queues = new Map<number, SnapshotReadQueue>();
  private running = 0;
  private reading = 0;

  constructor(core: Core, entry: Snapshots["entry"]) {
    this.core = core;
    this.entry = entry;
  }

  /** Runs a callback on a snapshot, and on a new one whenever a read finds a part of it lost. */
  async run<T>(
    keyspaces: readonly SnapshotKeyspaceId[],
    settings: SnapshotSettings,
    callback: (reads: SnapshotReads) => T | PromiseLike<T>,
  ): Promise<T> {
    if (this.running >= SNAPSHOTS_MAX) {
      const advice = `this process has ${SNAPSHOTS_MAX} unfinished snapshots. Start fewer at once`;
      throw overloaded("snapshots", advice);
    }
    const until = performance.now() + settings.timeout;
    /** Set after a run has met a restore, which is then the reason if the time runs out. */
    let blocked: RaftKVError | undefined;
    const inTime = async <Value>(work: Promise<Value>, late: () => RaftKVError) => {
      const value = await within(work, until - performance.now(), settings.signal);
      if (value !== ENDED) return value;
      throw settings.signal?.aborted
        ? callError("ABORTED", "not applied", {})
        : (blocked ?? late());
    };
    this.running++;
    try {
      for (let runs = 1; ; runs++) {
        const shared = this.join(keyspaces);
        let run: SnapshotRun | undefined;
        try {
          run = new SnapshotRun(this, await inTime(shared.views, notOpened));
          const result = await inTime(run.call(callback), () => tooOld(settings.timeout));
          if (result !== LOST) return result;
          if (runs === SNAPSHOT_RUNS_MAX) throw run.loss;
          if (settings.trace !== undefined) settings.trace.attempts++;
        } finally {
          run?.end();
          this.leave(shared);
        }
        const { loss } = run;
        blocked = loss?.code === "RESTORE_IN_PROGRESS" ? loss : undefined;
        if (loss !== undefined && loss === blocked)
          await inTime(pause(RESTORE_WAIT_MS * runs, settings.signal), () => loss);
      }
    } finally {
      this.running--;
    }
  }

  /** Reads a shard that a node has a view of. */
  async read(node: number, read: SnapshotRead, call: CallSettings): Promise<Result> {
    this.core.checkOpen();
    if (this.reading >= REMOTE_READS_MAX) throw overloadError("queries_in_flight", {});
    const queue =
      this.queues.get(node) ?? new SnapshotReadQueue((...batch) => this.send(node, ...batch));
    this.queues.set(node, queue);
    this.reading++;
    try {
      return await queue.read(read, totalTimeoutMs(call));
    } finally {
      if (--this.reading === 0) this.queues.clear();
    }
  }

  private async send(node: number, reads: SnapshotRead[], timeoutMs: number) {
    const { core } = this;
    const local = this.localMember(node);
    try {
      if (local !== undefined) return await local.snapshots.views.read(core.nodeId, reads);
      const message = { type: SNAPSHOT_CALL.read, reads };
      return (await callWithBackpressure(core.calls, node, message, timeoutMs)) as SnapshotAnswer[];
    } catch (error) {
      core.checkOpen();
      throw isMemberUnavailable(error) ? viewLost(error) : error;
    }
  }

  /** Joins the next request for views. One that is in flight may predate the caller's writes. */
  private join(keyspaces: readonly SnapshotKeyspaceId[]): SharedViews {
    const id = keyspaces.map(({ number }) => number).join();
    const shared = this.waiting.get(id) ?? this.enqueue(id, keyspaces);
    shared.users++;
    return shared;
  }

  private enqueue(id: string, keyspaces: readonly SnapshotKeyspaceId[]): SharedViews {
    const { waiting, opening } = this;
    const open = async () => {
      await opening.get(id);
      waiting.delete(id);
      const views = await this.open(keyspaces, () => shared.users > 0);
      const renew = () => this.tell(views, "renew");
      if (shared.users === 0) this.tell(views, "release");
      else shared.renewals = setInterval(renew, SNAPSHOT_IDLE_MS_MAX / 6).unref();
      return views;
    };
    const shared: SharedViews = { views: open(), users: 0 };
    const forget = () => opening.get(id) === opened && opening.delete(id);
    const opened: Promise<unknown> = shared.views.then(forget, forget);
    waiting.set(id, shared);
    opening.set(id, opened);
    return shared;
  }

  private leave(shared: SharedViews): void {
    if (--shared.users > 0 || shared.renewals === undefined) return;
    clearInterval(shared.renewals);
    void shared.views.then((views) => this.tell(views, "release"));
  }

  /**
   * Asks the leader of the first shard to coordinate, and the others in turn while it cannot. So a
   * snapshot waits for no member that it does not need, and one of a single shard is local there.
   */
  private async open(
    keyspaces: readonly SnapshotKeyspaceId[],
    isWanted: () => boolean,
  ): Promise<SnapshotViews> {
    const { core } = this;
    const failures = new Map<number, number>();
    const rank = (node: number) =>
      (failures.get(node) ?? 0) + (core.controller.isReachable(node) ? 0 : core.fleet.nodes.size);
    for (const deadline = new Deadline(OPEN_WAIT_MS); ;) {
      core.checkOpen();
      const group = this.entry(keyspaces[0]?.name ?? "")?.shards[0]?.group;
      const leader = group === undefined ? 0 : await core.reads.leader(group, OWN_CALL);
      const [node = core.memberId] = [...core.fleet.nodes.keys()].sort(
        (a, b) => rank(a) - rank(b) || Number(b === leader) - Number(a === leader) || a - b,
      );
      try {
        const local = node === core.nodeId ? this.requests : undefined;
        if (local !== undefined) return await local.open(keyspaces, core.nodeId);
        const message = { type: SNAPSHOT_CALL.open, keyspaces };
        return (await core.calls.call(node, message, SNAPSHOT_PAUSE_MS)) as SnapshotViews;
      } catch (thrown) {
        core.checkOpen();
        const error = asError(thrown);
        // A member that has yet to call `init` does not know the RPC.
        const isUnable = error.action === "reopen" || error.code === "INVALID_ARGUMENT";
        const mayPass = isUnable || (error.action === "retry" && error.budget !== "snapshots");
        if (!mayPass) throw error;
        if (deadline.isOver() || !isWanted()) throw notOpened(error);
        // An error that names a keyspace is a shard's, which no other member could avoid.
        if (error.keyspace === undefined) failures.set(node, (failures.get(node) ?? 0) + 1);
      }
      core.reads.missed();
      await pause(OPEN_RETRY_MS);
    }
  }

  /** Best effort: the views expire otherwise. */
  private tell({ id, nodes }: SnapshotViews, step: "renew" | "release"): void {
    const { calls, nodeId } = this.core;
    for (const node of nodes) {
      const local = this.localMember(node);
      const message = { type: SNAPSHOT_CALL[step], cut: id };
      if (local !== undefined) local.snapshots.views[step](nodeId, id);
      else calls.call(node, message, totalTimeoutMs(OWN_CALL)).catch(() => undefined);
    }
  }

  private localMember(node: number): Core | undefined {
    return [this.core, this.core.localMember].find((core) => core?.nodeId === node);
  }
}

const LOST: unique symbol = Symbol("lost");

/** The reads of one run of a callback. */
class SnapshotRun implements SnapshotReads {
  /** Why the callback must run again. */
  loss: RaftKVError | undefined;
  private readonly snapshots: Snapshots;
  private readonly views: SnapshotViews;
  private isEnded = false;

  constructor(snapshots: Snapshots, views: SnapshotViews) {
    this.snapshots = snapshots;
    this.views = views;
  }

  /** After a loss the callback's outcome is void, even if it has caught the error. */
  async call<T>(callback: (reads: SnapshotReads) => T | PromiseLike<T>): Promise<T | typeof LOST> {
    try {
      const result = await callback(this);
      return this.loss === undefined ? result : LOST;
    } catch (error) {
      if (this.loss === undefined) throw error;
      return LOST;
    }
  }

  end(): void {
    this.isEnded = true;
  }

  lose(error: RaftKVError): RaftKVError {
    this.loss ??= error;
    return error;
  }

  checkUsable(): void {
    if (this.isEnded) {
      const message =
        "the snapshot has ended. Await all reads of its view before the callback returns, and within its timeout";
      throw new RaftKVError("SNAPSHOT_EXPIRED", message);
    }
    if (this.loss !== undefined) throw this.loss;
  }

  async read(
    source: SnapshotKeyspaceId & SiteKeyspace,
    hash: number,
    request: Uint8Array,
    call: CallSettings,
  ): Promise<Exclude<Result, Refusal>> {
    this.checkUsable();
    const { name: keyspace, number } = source;
    const { id, ranges } = this.views;
    const range = ranges.find((it) => it.keyspace === number && it.start <= hash && hash < it.end);
    if (range === undefined) {
      const message = `the keyspace ${keyspace} was removed during the snapshot`;
      throw new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace });
    }
    const reading = this.snapshots.read(range.node, [id, range.group, request], call);
    const result = await withinDeadline(reading, totalTimeoutMs(call), call.signal).catch(
      (thrown: unknown) => {
        this.checkUsable();
        const error = asError(thrown);
        throw error.code === "NO_LEADER" ? this.lose(error) : error;
      },
    );
    if (result === ENDED)
      throw callError(call.signal?.aborted ? "ABORTED" : "TIMEOUT", "not applied", { keyspace });
    if (!(result instanceof Refusal)) return result;
    if (isBeingRestored(result))
      throw this.lose(callError("RESTORE_IN_PROGRESS", "not applied", { keyspace }));
    if (result.code === "QUERY_FAILED") throw queryError(result, siteOfRead(source, request));
    throw new RaftKVError("INTERNAL", result.message, { keyspace });
  }
}

function tooOld(timeoutMs: number): RaftKVError {
  const message = `the snapshot's callback did not finish within ${timeoutMs} ms. Do slow work after it returns, or raise the option timeout`;
  return new RaftKVError("SNAPSHOT_EXPIRED", message);
}

function notOpened(cause?: RaftKVError): RaftKVError {
  const reason = cause === undefined ? "" : `: ${cause.message}`;
  const message = `the snapshot could not be taken in time${reason}. It needs a leader for every shard of its keyspaces; check \`npx raft-kv status\` and try again`;
  const { keyspace, shard } = cause ?? {};
  const details = { cause, keyspace, shard, outcome: "not applied" } as const;
  return new RaftKVError(cause === undefined ? "TIMEOUT" : "NO_LEADER", message, details);
}
