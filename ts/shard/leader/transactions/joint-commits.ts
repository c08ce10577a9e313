/** Commits an attempt on several shards of one Raft group in one log entry. */
import { Batcher } from "../../../base/flow/batcher.ts";
import { isClientNode } from "../../../base/limits.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { SessionId } from "../../../replica/machine/native-machine.ts";
import {
  APART,
  type AttemptId,
  attemptName,
  type DecideRequest,
  DONE,
  retryFor,
  type TransactionReply,
  UNKNOWN,
} from "../../protocol/transaction-messages.ts";
import type { ControlSection } from "../write/proposals.ts";
import { type Evaluation, evaluate } from "./evaluation.ts";
import type { JointPart, ShardTransactions } from "./shard-transactions.ts";
import { checkTerms } from "./staged-terms.ts";

/** A decision that names the shards of its keys. */
export type JointRequest = DecideRequest & Required<Pick<DecideRequest, "parts">>;

type Engine = Pick<NativeEngine, "proposeJoint" | "isAttemptOpen">;

/** The staged bytes at which an entry takes no further attempt. */
const JOINT_ENTRY_BYTES_MAX: number = 512 * 1024;

/** One attempt, from its arrival to its reply. */
class JointAttempt {
  readonly request: JointRequest;
  readonly caller: SessionId;
  readonly id: AttemptId;
  /** In lock order. The last is the home shard. */
  readonly shards: readonly ShardTransactions[];
  /** The Raft group. */
  readonly group: number;
  /** The parts that have claimed their keys so far. */
  readonly parts: JointPart[] = [];
  readonly outcome = Promise.withResolvers<TransactionReply>();
  state: "claiming" | "staged" | "proposed" | "refused" = "claiming";
  evaluation: Evaluation | undefined;
  /** The earliest expiry among its keys, and the shards' epochs of unique terms when it was staged. */
  firstExpiry = Number.POSITIVE_INFINITY;
  epochs: readonly number[] = [];
  /** The replies of the proposed parts. */
  readonly replies: TransactionReply[] = [];

  constructor(
    request: JointRequest,
    caller: SessionId,
    shards: readonly ShardTransactions[],
    group: number,
  ) {
    this.group = group;
    this.request = request;
    this.caller = caller;
    this.id = [caller.node, caller.incarnation, request.request];
    this.shards = shards;
  }

  get home(): ShardTransactions {
    return this.shards.at(-1) as ShardTransactions;
  }
}

/**
 * Serves the decisions with `parts` for the groups that this node leads.
 *
 * A shard applies its part without knowing of the others, so no part may be refused. The leader
 * therefore decides alone. It holds all keys from their evaluation until the entry is applied, and
 * rules out everything else that could fail a part in the same tick in which it proposes the entry
 * (`obstacleTo`). The engine appends the entry only in the term in which this was checked.
 *
 * An attempt that does not commit is refused through the home shard's log like any other decision,
 * which also answers it if an earlier copy has committed.
 */
export class JointCommits {
  private readonly engine: Engine;
  /** The unanswered attempts by name. No log entry would stop a second copy of one. */
  private readonly active = new Map<string, Promise<TransactionReply>>();
  /** The attempts that hold all their keys. */
  private held: JointAttempt[] = [];
  /** The staged attempts that wait for an entry, by Raft group. */
  private readonly ready = new Map<number, JointAttempt[]>();
  /** The Raft groups whose ready attempts have grown, and those whose round is due. */
  private readonly grown = new Set<number>();
  private readonly due = new Set<number>();

  private readonly batcher = new Batcher(() => this.advance());

  constructor(engine: Engine) {
    this.engine = engine;
  }

  /**
   * Serves a valid request after leadership was confirmed. `shards` are those of its parts, or only
   * its home shard if this node does not serve them all in the Raft group `group`.
   */
  handle(
    request: JointRequest,
    caller: SessionId,
    shards: readonly ShardTransactions[],
    group: number,
  ): Promise<TransactionReply> {
    const attempt = new JointAttempt(request, caller, shards, group);
    const name = attemptName(attempt.id);
    const earlier = this.active.get(name);
    if (earlier !== undefined) return earlier;
    const reply = attempt.outcome.promise.finally(() => this.active.delete(name));
    this.active.set(name, reply);

    if (shards.length < request.parts.length) this.refuse(attempt, APART);
    else this.claimNext(attempt, 0);
    return reply;
  }

  /** Claims shard by shard, so that it waits only in lock order. `from` is the part's first key. */
  private claimNext(attempt: JointAttempt, from: number): void {
    const { request, caller, shards, parts } = attempt;
    const end = from + (request.parts[parts.length]?.[1] as number);
    const own = { ...request, keys: request.keys.slice(from, end) };
    const onHeld = () => {
      if (attempt.state !== "claiming") return;
      if (parts.length < shards.length) return this.claimNext(attempt, end);
      this.held.push(attempt);
      this.batcher.add();
    };
    const shard = shards[parts.length] as ShardTransactions;
    parts.push(shard.join(own, caller, onHeld, (reply) => this.partEnded(attempt, reply)));
  }

  private partEnded(attempt: JointAttempt, reply: TransactionReply): void {
    const { state, replies, parts, evaluation, outcome } = attempt;
    if (state !== "proposed") {
      this.refuse(attempt, reply.type === "elsewhere" ? retryFor("moved") : reply);
      return;
    }
    if (replies.push(reply) < parts.length) return;
    const { results, bytes } = evaluation as Evaluation;
    outcome.resolve(
      replies.every((it) => it === DONE) ? { type: "done", results, bytes } : UNKNOWN,
    );
  }

  private refuse(attempt: JointAttempt, failure: TransactionReply): void {
    if (attempt.state === "refused") return;
    attempt.state = "refused";
    const { request, caller, shards, parts, home, outcome } = attempt;
    for (const part of parts) part.leave();
    if (request.turn !== undefined)
      for (const shard of shards.slice(parts.length))
        void shard.handle({ type: "release", request: request.turn }, caller);
    outcome.resolve(home.logRefusal(request, caller, failure));
  }

  private advance(): void {
    const { held, grown, due, ready } = this;
    this.held = [];
    for (const shard of new Set(held.flatMap(({ shards }) => shards))) shard.tick();
    for (const attempt of held) {
      if (attempt.state !== "claiming") continue;
      this.guarded([attempt], () => {
        const failure = this.run(attempt);
        if (failure === null) this.stage(attempt);
        else this.refuse(attempt, failure);
      });
    }
    for (const group of new Set([...due, ...grown])) {
      const attempts = (ready.get(group) ?? []).filter(({ state }) => state === "staged");
      const isDue = due.delete(group);
      grown.delete(group);
      const onRound = () => this.roundDue(group);
      if (!isDue && attempts[0]?.home.awaitsRound(attempts.length, onRound)) continue;
      ready.delete(group);
      this.guarded(attempts, () => this.proposeAll(attempts));
    }
  }

  private roundDue(group: number): void {
    this.due.add(group);
    this.batcher.add();
  }

  /** After an unexpected error, the shards give up their work, which ends the attempts. */
  private guarded(attempts: readonly JointAttempt[], work: () => void): void {
    try {
      work();
    } catch (error) {
      for (const shard of new Set(attempts.flatMap(({ shards }) => shards))) shard.fail(error);
    }
  }

  /** Runs the operations. Returns why the attempt cannot commit, or `null`. */
  private run(attempt: JointAttempt): TransactionReply | null {
    const { request, caller, shards, parts } = attempt;
    if (shards.some((shard) => shard.hasAbandonedEntries)) return APART;
    if (parts.some((part) => part.isDue())) return retryFor("locked");
    for (const { keys } of parts)
      for (const { endsAfter } of keys)
        if (endsAfter !== 0) attempt.firstExpiry = Math.min(attempt.firstExpiry, endsAfter);
    attempt.evaluation = evaluate(request, parts, isClientNode(caller.node));
    let from = 0;
    for (const part of parts) {
      part.evaluated(attempt.evaluation.slice(from, from + part.keys.length));
      from += part.keys.length;
    }
    const { failure } = attempt.evaluation;
    // In two phases, each shard may take as much as all of them together here.
    if (failure?.type === "rejected" && failure.code === "TRANSACTION_TOO_LARGE") return APART;
    if (failure !== null) return failure;
    return shards.filter((shard) => shard.announcesFirst()).length > 0 ? retryFor("moved") : null;
  }

  /** Locks the keys that change, and reserves and checks the unique terms that they insert. */
  private stage(attempt: JointAttempt): void {
    const { request, shards, parts, home } = attempt;
    const evaluation = attempt.evaluation as Evaluation;
    attempt.state = "staged";
    attempt.epochs = shards.map(({ unique }) => unique.epoch);
    const terms = parts.map((part) => part.stage());
    const check = checkTerms(home.unique, attemptName(attempt.id), terms, request, evaluation);
    if (check === null) this.enqueue(attempt);
    void check?.then((found) => {
      if (found === null) this.enqueue(attempt);
      else this.refuse(attempt, found);
      this.batcher.add();
    });
  }

  private enqueue(attempt: JointAttempt): void {
    const { group } = attempt;
    this.ready.getOrInsert(group, []).push(attempt);
    this.grown.add(group);
  }

  private proposeAll(attempts: readonly JointAttempt[]): void {
    let sections = new Map<ShardTransactions, ControlSection[]>();
    let bytes = 0;
    for (const attempt of attempts) {
      if (attempt.state !== "staged") continue;
      const obstacle = this.obstacleTo(attempt);
      if (obstacle !== null) {
        this.refuse(attempt, obstacle);
        continue;
      }
      const { shards, parts, home } = attempt;
      const evaluation = attempt.evaluation as Evaluation;
      attempt.state = "proposed";
      for (const [at, part] of parts.entries()) {
        const shard = shards[at] as ShardTransactions;
        const section = part.section(shard === home ? evaluation.results : null);
        sections.getOrInsert(shard, []).push(section);
      }
      bytes += evaluation.bytes;
      if (bytes < JOINT_ENTRY_BYTES_MAX) continue;
      this.propose(sections);
      [sections, bytes] = [new Map(), 0];
    }
    if (sections.size > 0) this.propose(sections);
  }

  /** Why a shard might not apply its part, or the attempt must not commit. */
  private obstacleTo(attempt: JointAttempt): TransactionReply | null {
    const { id, request, shards, parts, home, epochs, firstExpiry } = attempt;
    if (!parts.every((part) => part.keepsKeys())) return retryFor("moved");
    // The expiry scan does not wait for held keys.
    if (shards.some(({ now }) => now >= firstExpiry)) return retryFor("locked");
    const isCurrent = shards.every(({ unique }, at) => unique.epoch === epochs[at]);
    const isOpen = this.engine.isAttemptOpen(home.id, ...id, request.home[2], Math.floor(home.now));
    return isCurrent && isOpen ? null : retryFor("outdated");
  }

  private propose(sections: ReadonlyMap<ShardTransactions, readonly ControlSection[]>): void {
    const [shards, numbers, entries]: [number[], number[], Uint8Array[]] = [[], [], []];
    const collector: Pick<NativeEngine, "propose"> = {
      propose: (shard, number, entry, length) => {
        shards.push(shard);
        numbers.push(number);
        entries.push(Uint8Array.prototype.slice.call(entry, 0, length));
      },
    };
    for (const [shard, own] of sections) shard.writeJoint(own, collector);
    this.engine.proposeJoint(shards, numbers, entries);
  }
}
