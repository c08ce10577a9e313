/** Reads a group through its local replica or its remote leader, with retries. */
import { queryTooLarge } from "../../base/codec/argument.ts";
import type { RaftKVError } from "../../base/errors.ts";
import { CallClock, within } from "../../base/flow/deadline.ts";
import { ANSWER_BYTES_MAX, SURVEY_CONFIRM_MS_MIN, TIME_LIMIT_CHECK_MS } from "../../base/limits.ts";
import type { LocalReplicas } from "../../replica/host/host.ts";
import { type Replica, resultValue } from "../../replica/host/replica.ts";
import { Refusal, type Result } from "../../replica/machine/machine.ts";
import {
  type CallSettings,
  type CallTarget,
  type ClientContext,
  CONVERTING_GROUP,
  callError,
  conversionError,
  DEFAULT_CALL,
  overloadError,
  refuse,
  totalTimeoutMs,
  withOutcome,
} from "../call.ts";
import { timeoutOf } from "../load-shedding.ts";
import { ReadLoadReporter } from "./read-load.ts";
import {
  type NodeCalls,
  READ_CALL,
  READ_KIND,
  ReadCalls,
  type ReadOutcome,
  type RemoteRead,
} from "./read-rpc.ts";
import {
  answerReads,
  isLedElsewhere,
  isServing,
  queryReplica,
  ReadQueue,
  waitForDisk,
} from "./read-server.ts";
import {
  type Attempt,
  type FirstReply,
  type HintsContext,
  LeaderHints,
  type Miss,
  missError,
  ReadAttempts,
  RemoteReads,
} from "./remote-reads.ts";
import { SlowQueries, waited } from "./slow-queries.ts";
import { ChangeNotifications } from "./wait-for.ts";
import { type QueueMembership, ReadWaitQueues } from "./wait-queues.ts";

/** Longest timeout for a quorum to confirm a leader. The requester waits `ADMIN_CALL_MS`. */
const SURVEY_CONFIRM_MS_MAX = 1_500;
/** Remote reads in flight for this node's callers. */
export const REMOTE_READS_MAX = 100_000;

/** The initial interval at which members are polled for a leader. */
const LEADER_POLL_MS = 20;

/** The read path's dependencies on the rest of the node. */
export interface ReadsContext
  extends HintsContext,
    Pick<ClientContext, "storageError" | "clusterMismatch" | "isRuined"> {
  /** Reports an unanswered read, a sign that this node's routing data may be stale. */
  missed(): void;
  /** Whether this node is the group's preferred leader but does not lead it. */
  isLedInPlace?(group: number): boolean;
  /** @throws `CLOSED` once the node is being closed */
  checkOpen(): void;
}

type Attempted = Parameters<Reads["attempt"]>;

function isValue(
  answer: ReadOutcome,
): answer is ReadOutcome & { result: Exclude<Result, Refusal> } {
  return typeof answer === "object" && "result" in answer && !(answer.result instanceof Refusal);
}

/**
 * Serves a read locally under the lease or after a quorum confirmation, and otherwise forwards it
 * to the leader.
 *
 * Guarantees:
 * - A linearizable read is answered only by a replica that held the lease, or was confirmed as
 *   leader, after the read began.
 * - A read waits for an election as long as its settings allow.
 * - Requests and results are passed as bytes, so no object is shared.
 */
export class Reads {
  /** The clock for read timeouts. */
  readonly clock: CallClock = new CallClock(TIME_LIMIT_CHECK_MS, () => {
    if (this.waiting === 0) this.clock.stop();
  });
  readonly waits: ChangeNotifications;
  readonly queues: ReadWaitQueues;
  readonly slow: SlowQueries = new SlowQueries({
    isElsewhere: (group) => this.isElsewhere(group),
    isReadable: (replica) => this.isConfirmed(replica, DEFAULT_CALL.timeout, undefined),
    checkOpen: () => this.checkOpen(),
  });
  private readonly host: LocalReplicas;
  private readonly context: ReadsContext;
  private readonly calls: ReadCalls;
  readonly hints: LeaderHints;
  readonly load: ReadLoadReporter;
  private readonly remote: RemoteReads;
  private waiting = 0;

  constructor(host: LocalReplicas, calls: NodeCalls, context: ReadsContext) {
    this.host = host;
    this.context = context;
    this.hints = new LeaderHints(host, context);
    this.queues = new ReadWaitQueues(host);
    this.calls = new ReadCalls(
      calls,
      this.clock,
      (group) => context.isLedInPlace?.(group) === true,
    );
    this.remote = new RemoteReads(context.node, this.calls, this.hints, this.clock);
    this.waits = new ChangeNotifications(calls, context.node);
    this.load = new ReadLoadReporter(calls, (group) => this.remoteLeader(group));
    const queue = new ReadQueue();
    calls.handle(
      READ_CALL,
      (message, { node, role }) =>
        queue.take(node, message, () => answerReads(host, message, node, role)),
      { fromClients: true, fromRoles: true },
    );
  }

  /** The number of unanswered reads, including those waiting for a retry. */
  get inFlight(): number {
    return this.waiting + this.slow.waiting;
  }

  /** Counts a read as in flight until it ends, then removes it from its wait queue. */
  async counted<T>(read: Promise<T>, place: QueueMembership): Promise<T> {
    this.waiting++;
    this.clock.start();
    try {
      return await read;
    } finally {
      this.waiting--;
      this.queues.leave(place);
    }
  }

  /** Is there a replica here, or another node to ask? */
  isReachable(group: number): boolean {
    return this.host.replica(group) !== undefined || this.isElsewhere(group);
  }

  /** Is there another node to ask? */
  isElsewhere(group: number): boolean {
    return this.context.members(group).some((node) => node !== this.context.node);
  }

  /** Whether a new read would time out in the local queue. Reads are shed only on arrival. */
  wouldTimeOut(group: number | null, call: CallSettings): boolean {
    const replica = group === null ? undefined : this.host.replica(group);
    if (replica === undefined || !(replica.leading || call.consistency === "stale")) return false;
    return this.slow.wouldTimeOut(replica, call);
  }

  /** @throws `CLOSED` once the node is being closed */
  checkOpen(): void {
    this.context.checkOpen();
  }

  /** Reports that this node's routing data may be stale. */
  missed(): void {
    this.context.missed();
  }

  /**
   * The fast path for a remote leader, which allocates far less than `attempt`. Any reply other
   * than a value goes to the fallback callback. Returns `undefined` if the path does not apply.
   */
  askLeader(
    group: number,
    request: Uint8Array,
    call: CallSettings,
    target: CallTarget,
    proceed: (first: FirstReply) => Promise<unknown>,
  ): Promise<unknown> | undefined {
    const node = this.remoteLeader(group);
    if (node === 0) return;
    if (call.signal !== undefined || call.consistency === "stale") return;
    if (this.remote.inFlight >= REMOTE_READS_MAX || request.length > ANSWER_BYTES_MAX) return;
    return new Promise((resolve, reject) => {
      this.checkOpen();
      this.clock.start();
      const now = this.clock.now();
      const [kind, until] = [READ_KIND.linearizable, now + totalTimeoutMs(call)];
      const question = {
        group,
        kind,
        request,
        isDeferred: false,
        call,
        target,
        until,
        persists: true,
      };
      const answered = (answer: ReadOutcome) => {
        this.count(-1);
        try {
          if (isValue(answer)) resolve(resultValue(answer.result));
          else resolve(proceed({ node, question, outcome: () => Promise.resolve(answer) }));
        } catch (error) {
          reject(error);
        }
      };
      this.count(1);
      this.calls.ask(node, question, now, answered, (error) => {
        this.count(-1);
        resolve(proceed({ node, question, outcome: () => Promise.reject(error) }));
      });
    });
  }

  /** The responsive remote node that is believed to lead the group, or 0. */
  remoteLeader(group: number): number {
    const node = this.hints.of(group);
    return this.hints.isGood(node) && !this.host.replica(group)?.leading ? node : 0;
  }

  /** Adds to the number of remote reads in flight. */
  count(reads: number): void {
    this.waiting += reads;
    this.remote.inFlight += reads;
  }

  /**
   * Reads a group, resolving to the state machine's result or refusal. `target` is named in errors.
   * `check` runs after each failed attempt and may throw to end the read.
   */
  read(
    group: number,
    request: Uint8Array,
    call: CallSettings,
    target: CallTarget,
    check?: () => void,
  ): Promise<Result> {
    if (this.wouldTimeOut(group, call)) return refuse(overloadError("local_query_delay", target));
    const attempts = new ReadAttempts();
    return this.counted(
      this.readWithRetries(attempts, group, request, call, target, check),
      attempts,
    );
  }

  private async readWithRetries(
    attempts: ReadAttempts,
    group: number,
    request: Uint8Array,
    call: CallSettings,
    target: CallTarget,
    check?: () => void,
  ): Promise<Result> {
    const until = this.clock.now() + totalTimeoutMs(call);
    for (;;) {
      const attempt = await this.attempt(
        group,
        request,
        call,
        until + attempts.queuedMs,
        target,
        attempts,
      );
      if (typeof attempt === "object") return attempt.result;
      check?.();
      if (call.trace !== undefined) call.trace.attempts++;
      await this.wait(attempts, group, until + attempts.queuedMs, call, attempt, target);
    }
  }

  /**
   * Makes one attempt: locally, then at the presumed leader, then at each member. `until` is a
   * deadline on `clock`.
   * @throws `ABORTED`, `OVERLOADED`, or the local storage error if no other node answered.
   */
  async attempt(
    group: number,
    request: Uint8Array,
    given: CallSettings,
    until: number,
    target: CallTarget,
    attempts?: ReadAttempts,
    isFetched = false,
  ): Promise<Attempt> {
    const call = attempts?.hasWaited ? waited(given) : given;
    const { signal, consistency } = call;
    const isStale = consistency === "stale";
    if (signal?.aborted) throw callError("ABORTED", "not applied", target);
    const replica = this.host.replica(group);
    let isHere = replica?.canRead() || (isStale && replica !== undefined && isServing(replica));
    let isTimeSpent = false;
    if (!isHere && !isStale && replica?.leading) {
      const time = Math.min(call.timeout, until - this.clock.now());
      isHere = await this.isConfirmed(replica, time, signal);
      isTimeSpent = until - this.clock.now() < LEADER_POLL_MS;
    }
    if (isHere && replica !== undefined) {
      if (attempts === undefined || isFetched || !this.slow.holds(replica, call))
        return this.readLocal(replica, request, call, until, target, attempts, isFetched);
      const since = this.clock.now();
      return this.slow.take(replica, call, target, (isReadable) => {
        const queuedMs = this.clock.now() - since;
        attempts.queuedMs += queuedMs;
        attempts.hasWaited = true;
        return isReadable
          ? this.readLocal(replica, request, call, until + queuedMs, target, attempts, false)
          : this.attempt(group, request, call, until + queuedMs, target, attempts);
      });
    }
    const question = this.remoteReadOf(group, request, call, until, target, attempts);
    const attempt = await this.remote.attempt(question, attempts);
    if (signal?.aborted) throw this.abandonError(group, until, call, "no answer", target);
    if (typeof attempt === "object") return attempt;
    // A replica that has applied nothing yet is better than no answer.
    const local = isStale ? this.host.replica(group) : undefined;
    if (local?.whole) return { result: local.machine.query(request) };
    // Without storage this node can neither lead nor learn the leader, so waiting cannot help.
    const failure = this.context.storageError() ?? this.context.clusterMismatch?.();
    if (failure !== undefined) throw withOutcome(failure, "not applied");
    // Do not blame other nodes if waiting for a quorum left them almost no time.
    return isTimeSpent ? "no leader" : attempt;
  }

  private remoteReadOf(...[group, request, call, until, target, attempts]: Attempted): RemoteRead {
    const kind = call.consistency === "stale" ? READ_KIND.stale : READ_KIND.linearizable;
    if (this.remote.inFlight >= REMOTE_READS_MAX) throw overloadError("queries_in_flight", target);
    if (request.length > ANSWER_BYTES_MAX) throw queryTooLarge(target);
    const persists = attempts !== undefined;
    return { group, kind, request, isDeferred: false, call, target, until, persists };
  }

  /** Reads the local replica, which the caller has found readable. */
  private readLocal(
    replica: Replica,
    request: Uint8Array,
    call: CallSettings,
    until: number,
    target: CallTarget,
    attempts: ReadAttempts | undefined,
    isFetched: boolean,
  ): Attempt | Promise<Attempt> {
    const startedAt = performance.now();
    // Backpressure: with too many reads waiting, further ones read the disk synchronously.
    const waits = isFetched || this.waiting > REMOTE_READS_MAX;
    const result = queryReplica(this.host, replica, request, waits);
    this.slow.ran(startedAt);
    if (!(result instanceof Promise)) return { result };
    const { group } = replica;
    return waitForDisk(replica, result, until - this.clock.now(), call.signal).then((fetched) => {
      this.checkOpen();
      if (fetched === undefined)
        return this.attempt(group, request, call, until, target, attempts, true);
      if (fetched !== "stuck") return fetched;
      if (!isLedElsewhere(replica)) return "no answer";
      return this.remote.attempt(
        this.remoteReadOf(group, request, call, until, target, attempts),
        attempts,
      );
    });
  }

  /**
   * The group's leader, or 0 if unknown. Without a local replica, this asks the members; lookups in
   * the same tick share RPCs.
   */
  async leader(group: number, call: CallSettings): Promise<number> {
    const replica = this.host.replica(group);
    return replica === undefined ? this.remote.leader(group, call) : replica.leader;
  }

  /**
   * Waits after a failed attempt until a retry is due, the leader changes or the signal aborts.
   * Throws if there is no time for another attempt.
   */
  async wait(
    place: QueueMembership,
    group: number | null,
    until: number,
    call: CallSettings,
    miss: Miss,
    target: CallTarget,
  ): Promise<void> {
    this.context.missed();
    const { signal, consistency } = call;
    const left = until - this.clock.now();
    const name = `${consistency} ${group} ${target.keyspace} ${miss}`;
    await this.queues.wait(place, { name, group, interval: LEADER_POLL_MS }, left, signal);
    this.context.checkOpen();
    // An attempt with almost no time left would wrongly mark a node as unresponsive.
    if (!signal?.aborted && until - this.clock.now() >= LEADER_POLL_MS) return;
    place.giveUp();
    throw this.abandonError(group, until, call, miss, target);
  }

  /** Builds the error for an abandoned read, and reports a timeout to load shedding. */
  private abandonError(
    group: number | null,
    until: number,
    call: CallSettings,
    miss: Miss,
    target: CallTarget,
  ): RaftKVError {
    const now = this.clock.now();
    const overrun = timeoutOf(call, now - until + totalTimeoutMs(call));
    if (overrun !== undefined && miss === "no answer" && group !== null)
      this.calls.windows.group(group, call).delayLimit.shorten(overrun, now);
    if (call.signal?.aborted) return callError("ABORTED", "not applied", target);
    if (group === CONVERTING_GROUP) return conversionError(target);
    return missError(miss, target, group !== null && this.context.isRuined?.(group));
  }

  private async isConfirmed(
    replica: Replica,
    milliseconds: number,
    signal: AbortSignal | undefined,
  ): Promise<boolean> {
    const confirmed = replica.readable().then(
      () => true,
      () => false,
    );
    const outcome = await within(confirmed, Math.max(1, milliseconds), signal, this.clock);
    const isHere = this.host.replica(replica.group) === replica;
    return outcome === true && isHere && replica.leading && replica.whole;
  }
}

/**
 * The timeout for confirming leadership, which takes two round trips. It follows the election
 * timeout, which is configured higher for distant nodes.
 */
export function confirmTime(electionTimeout: number): number {
  const half = Math.ceil(electionTimeout / 2);
  return Math.min(Math.max(half, SURVEY_CONFIRM_MS_MIN), SURVEY_CONFIRM_MS_MAX);
}

/** Whether a quorum confirms the replica as leader. An isolated leader cannot tell by itself. */
export async function isEstablished(
  replica: Pick<Replica, "leading" | "confirmed">,
  electionTimeout: number,
): Promise<boolean> {
  if (!replica.leading) return false;
  const confirmed = replica.confirmed().then(
    () => true,
    () => false,
  );
  return (await within(confirmed, confirmTime(electionTimeout), undefined)) === true;
}
