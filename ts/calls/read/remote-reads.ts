/** Finds the remote node that can answer a read. */
import { type ErrorCode, RaftKVError } from "../../base/errors.ts";
import { type CallClock, ENDED, within } from "../../base/flow/deadline.ts";
import { LEADER_HINTS_MAX } from "../../base/limits.ts";
import { deniedError } from "../../base/roles.ts";
import type { Host } from "../../replica/host/host.ts";
import { Refusal, type Result } from "../../replica/machine/machine.ts";
import { type CallSettings, type CallTarget, callError, overloadError } from "../call.ts";
import {
  READ_KIND,
  type ReadAnswer,
  type ReadCalls,
  type ReadKind,
  type ReadOutcome,
  type RemoteRead,
} from "./read-rpc.ts";
import { QueueMembership } from "./wait-queues.ts";

/** Why an attempt failed: no node claims leadership, or the chosen node did not respond. */
export type Miss = "no leader" | "no answer";

/** The outcome of one read attempt. */
export type Attempt = { readonly result: Result } | Miss;

/** The reply to `Reads.askLeader` when it was not a value. */
export interface FirstReply {
  readonly node: number;
  readonly question: RemoteRead;
  outcome(): Promise<ReadOutcome>;
}

/**
 * State shared by the attempts of one read. Later attempts wait for overdue RPCs instead of
 * repeating them: a distant node or a large reply would otherwise never be in time, and each reply
 * would delay the next. Other reads must not use these RPCs, which may predate them.
 */
export class ReadAttempts extends QueueMembership {
  pending: Map<string, Promise<ReadAnswer>> | undefined;
  /** A reply for the next attempt to process first. */
  first: FirstReply | undefined;
  /** Milliseconds spent queued behind slow queries, which extend the timeout. */
  queuedMs = 0;
  /** Whether the read has waited in a local queue. */
  hasWaited = false;
  /** The remote node that gave the latest result, or 0. */
  answeredBy = 0;

  /** Consumes a late reply without waking other reads, thousands of which would retry. */
  consume(name: string): void {
    this.pending?.delete(name);
    this.giveUp();
  }
}

/** The error for a read that ran out of time. */
export function missError(miss: Miss, target: CallTarget, isRuined = false): RaftKVError {
  if (isRuined) return callError("DATA_CORRUPTED", "not applied", target);
  return callError(miss === "no answer" ? "TIMEOUT" : "NO_LEADER", "not applied", target);
}

function nameOf(node: number, group: number, kind: ReadKind): string {
  return `${node}/${group}/${kind}`;
}

/** Tries nodes in sequence: the presumed leader, any node that it names, then each member. */
export class RemoteReads {
  /** The number of remote reads in flight. */
  inFlight = 0;
  private readonly node: number;
  private readonly calls: ReadCalls;
  private readonly hints: LeaderHints;
  private readonly clock: CallClock;

  constructor(node: number, calls: ReadCalls, hints: LeaderHints, clock: CallClock) {
    this.node = node;
    this.calls = calls;
    this.hints = hints;
    this.clock = clock;
  }

  /** The group's leader according to the first member that knows one, or 0. */
  async leader(group: number, call: CallSettings): Promise<number> {
    const question = {
      group,
      kind: READ_KIND.leader,
      request: new Uint8Array(0),
      isDeferred: false,
      call,
      target: {},
      until: Number.POSITIVE_INFINITY,
      persists: false,
    };
    const asked = [this.node];
    for (;;) {
      const node = this.hints.next(group, this.hints.of(group), asked);
      if (node === undefined) return 0;
      asked.push(node);
      const answer = await this.ask(node, question, this.clock.now()).catch(() => undefined);
      if (typeof answer === "object" && "leader" in answer && answer.leader !== 0) {
        return answer.leader;
      }
    }
  }

  /**
   * Tries until a node answers, all have been tried, or time runs out.
   * @throws `OVERLOADED`, `ACCESS_DENIED`
   */
  async attempt(question: RemoteRead, attempts: ReadAttempts | undefined): Promise<Attempt> {
    const { group, call, until } = question;
    const asked: number[] = [this.node];
    let miss: Miss = "no leader";
    let hint = this.hints.of(group);
    this.inFlight++;
    try {
      for (;;) {
        const now = this.clock.now();
        const first = attempts?.first?.question.group === group ? attempts.first : undefined;
        if (attempts !== undefined) attempts.first = undefined;
        const node =
          first?.node ?? (now < question.until ? this.hints.next(group, hint, asked) : undefined);
        if (node === undefined || call.signal?.aborted) return miss;
        const asking = this.ask(node, question, now, attempts, first);
        const answer = await within(asking, undefined, call.signal);
        if (answer === ENDED) return miss;
        if (typeof answer === "object" && "result" in answer) {
          const { result } = answer;
          if (result instanceof Refusal && result.code === "ACCESS_DENIED")
            throw deniedError(result.message);
          this.hints.remember(group, node);
          if (attempts !== undefined) attempts.answeredBy = node;
          return answer;
        }
        if (answer === "put off") {
          question.isDeferred = true;
          [miss, hint] = ["no answer", node];
          continue;
        }
        if (answer === "no answer") miss = answer;
        asked.push(node);
        hint = typeof answer === "object" ? answer.leader : 0;
      }
    } finally {
      this.inFlight--;
      if (attempts !== undefined && question.until > until)
        attempts.queuedMs += question.until - until;
    }
  }

  private ask(
    node: number,
    question: RemoteRead,
    now: number,
    attempts?: ReadAttempts,
    first?: FirstReply,
  ): Promise<ReadAnswer | Miss> {
    const { group, kind, call, until } = question;
    const pending = attempts?.pending?.get(nameOf(node, group, kind));
    const asking =
      pending === undefined
        ? (first?.outcome() ??
          new Promise<ReadOutcome>((resolve, reject) =>
            this.calls.ask(node, question, now, resolve, reject),
          ))
        : within(pending, Math.min(call.timeout, until - now), undefined, this.clock).then(
            (come) => (come === ENDED ? { pending } : come),
          );
    return asking.then(
      (answer) => {
        if (answer === "no answer") return answer;
        if (answer === "shed") throw overloadError("query_queue_delay", question.target);
        if (typeof answer === "object" && "pending" in answer) {
          const hurry = () => attempts?.hurry();
          if (pending === undefined) answer.pending.then(hurry, hurry);
          if (attempts !== undefined) {
            attempts.pending ??= new Map();
            attempts.pending.set(nameOf(node, group, kind), answer.pending);
          }
          return this.unanswered(node, group, "TIMEOUT");
        }
        if (pending !== undefined) attempts?.consume(nameOf(node, group, kind));
        this.hints.markResponsive(node);
        return answer;
      },
      (error: unknown) => {
        if (pending !== undefined) attempts?.consume(nameOf(node, group, kind));
        const code = error instanceof RaftKVError ? error.code : "INTERNAL";
        if (code !== "OVERLOADED") return this.unanswered(node, group, code);
        this.hints.forget(group, node);
        const { budget = "query_queue_delay" } = error as RaftKVError;
        throw overloadError(budget, question.target, "not applied", error);
      },
    );
  }

  private unanswered(node: number, group: number, code: ErrorCode): Miss {
    this.hints.markUnresponsive(group, node);
    return code === "TIMEOUT" ? "no answer" : "no leader";
  }
}

/** How long an unresponsive node is tried last. */
const SILENT_MS = 1000;

/** This node's view of the cluster. */
export interface HintsContext {
  /** This node's id. */
  readonly node: number;
  /** The nodes that may hold a replica of the group, in the order in which to ask them. */
  members(group: number): readonly number[];
}

/** Chooses the node to ask for a read, from known leaders, past answers and timeouts. */
export class LeaderHints {
  private readonly host: Pick<Host, "replica">;
  private readonly context: HintsContext;
  /** The node that last answered for a group. */
  private readonly hints = new Map<number, number>();
  private readonly silentUntil = new Map<number, number>();

  constructor(host: Pick<Host, "replica">, context: HintsContext) {
    this.host = host;
    this.context = context;
  }

  /** The remote node that probably leads, or 0. */
  of(group: number): number {
    const leader = this.host.replica(group)?.leader ?? 0;
    return leader !== 0 && leader !== this.context.node ? leader : (this.hints.get(group) ?? 0);
  }

  /** Whether the hint names a responsive node. */
  isGood(hint: number): boolean {
    return hint !== 0 && !this.silentUntil.has(hint);
  }

  /** The next node to ask: the hint, then the members, with unresponsive nodes last. */
  next(group: number, hint: number, asked: readonly number[]): number | undefined {
    if (this.isGood(hint) && !asked.includes(hint)) return hint;
    const candidates = [hint, ...this.context.members(group)];
    const open = candidates.filter((node) => node !== 0 && !asked.includes(node));
    const now = performance.now();
    return open.find((node) => (this.silentUntil.get(node) ?? 0) <= now) ?? open[0];
  }

  /** Marks a node as responsive. */
  markResponsive(node: number): void {
    if (this.silentUntil.size > 0) this.silentUntil.delete(node);
  }

  /** Marks a node as unresponsive. */
  markUnresponsive(group: number, node: number): void {
    this.forget(group, node);
    this.silentUntil.set(node, performance.now() + SILENT_MS);
  }

  /** Drops the group's hint if it names `node`. */
  forget(group: number, node: number): void {
    if (this.hints.get(group) === node) this.hints.delete(group);
  }

  /** Records the node that answered for a group. */
  remember(group: number, node: number): void {
    const { hints } = this;
    if (hints.get(group) === node) return;
    hints.delete(group);
    hints.set(group, node);
    if (hints.size > LEADER_HINTS_MAX) hints.delete(hints.keys().next().value as number);
  }
}
