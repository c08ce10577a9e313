/** Commits attempts on several shards of one Raft group in one log entry. */
import { type KeyIdentity, keyIdentity } from "../../../base/codec/key.ts";
import { Batcher } from "../../../base/flow/batcher.ts";
import { isClientNode } from "../../../base/limits.ts";
import type { NativeEngine } from "../../../replica/addon/engine-types.ts";
import type { SessionId } from "../../../replica/machine/native-machine.ts";
import {
  APART,
  type AttemptId,
  attemptName,
  DONE,
  type JointRequest,
  retryFor,
  type TransactionReply,
  UNKNOWN,
} from "../../protocol/transaction-messages.ts";
import type { ControlSection } from "../write/proposals.ts";
import { type Evaluation, evaluate } from "./evaluation.ts";
import { isMergeable, MergedRequest } from "./merged-request.ts";
import type { JointPart, Receipt, ShardTransactions } from "./shard-transactions.ts";
import { checkTerms } from "./staged-terms.ts";

type Engine = Pick<NativeEngine, "proposeJoint" | "isAttemptOpen">;

/** The staged bytes at which an entry takes no further run. */
const JOINT_ENTRY_BYTES_MAX: number = 512 * 1024;

/** A request, from its arrival to its reply. */
interface Attempt {
  readonly request: JointRequest;
  readonly caller: SessionId;
  readonly id: AttemptId;
  /** In lock order. The last is the home shard. */
  readonly shards: readonly ShardTransactions[];
  /** The Raft group. */
  readonly group: number;
  readonly reply: (reply: TransactionReply | Promise<TransactionReply>) => void;
}

/** The evaluation and commit of one attempt, or of several that were merged. */
class Run {
  readonly attempts: readonly Attempt[];
  /** Gives the shards, and the kind of caller, that all its attempts have. */
  readonly first: Attempt;
  readonly request: JointRequest;
  readonly merged: MergedRequest | undefined;
  /** Whether its attempts come from a merged run that has failed. */
  isRepeated = false;
  /** The parts that have claimed their keys so far. */
  readonly parts: JointPart[] = [];
  state: "claiming" | "staged" | "proposed" | "applied" | "failed" = "claiming";
  evaluation: Evaluation | undefined;
  /** The earliest expiry among its keys, and the shards' epochs of unique terms when it was staged. */
  firstExpiry = Number.POSITIVE_INFINITY;
  epochs: readonly number[] = [];
  /** The attempts' replies if it commits, and how its proposed parts have ended. */
  replies: readonly TransactionReply[] = [];
  readonly endings: TransactionReply[] = [];
  /** The attempts that wait for one of its keys. */
  readonly waiting: Attempt[] = [];

  constructor(attempts: readonly Attempt[], merged?: MergedRequest, request?: JointRequest) {
    this.attempts = attempts;
    this.first = attempts[0] as Attempt;
    this.merged = merged;
    this.request = request ?? this.first.request;
  }

  get home(): ShardTransactions {
    return homeOf(this.first);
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
 *
 * The attempts that arrive while a key is being committed are merged into the next run. Otherwise a
 * key that all processes use, such as a queue's head, would take a round for each process. They
 * start with the engine's next round, so that the callers who were just answered can join them.
 */
export class JointCommits {
  private readonly engine: Engine;
  /** The unanswered attempts by name. No log entry would stop a second copy of one. */
  private readonly active = new Map<string, Promise<TransactionReply>>();
  /** The staged and proposed runs, by their shards and keys. */
  private readonly holders = new WeakMap<ShardTransactions, Map<KeyIdentity, Run>>();
  /** The runs that hold all their keys. */
  private held: Run[] = [];
  /** The staged runs that wait for an entry, by Raft group. */
  private readonly ready = new Map<number, Run[]>();
  /** The applied runs with contended keys, by Raft group. Attempts wait for them until the next round. */
  private readonly gathering = new Map<number, Run[]>();
  /** The Raft groups whose ready runs or waiting attempts have grown, and those whose round is due. */
  private readonly grown = new Set<number>();
  private readonly due = new Set<number>();
  private readonly batcher = new Batcher(() => this.advance());
  /** Merged requests have negative numbers, which no coordinator uses. */
  private lastMerged = 0;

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
    const id = [caller.node, caller.incarnation, request.request] as const;
    const name = attemptName(id);
    const earlier = this.active.get(name);
    if (earlier !== undefined) return earlier;
    const { promise, resolve: reply } = Promise.withResolvers<TransactionReply>();
    const outcome = promise.finally(() => this.active.delete(name));
    this.active.set(name, outcome);
    const attempt = { request, caller, id, shards, group, reply };
    if (shards.length < request.parts.length) this.fail(new Run([attempt]), APART);
    else {
      const holder = this.holderFor(attempt);
      if (holder !== undefined && isMergeable(request)) this.waitFor(holder, attempt);
      else this.claimNext(new Run([attempt]), 0);
    }
    return outcome;
  }

  private waitFor(holder: Run, attempt: Attempt): void {
    holder.waiting.push(attempt);
    if (holder.state === "applied") this.reconsider(attempt.group);
  }

  /** A run that has one of the attempt's keys. It waits for nothing but its check, its entry or a round. */
  private holderFor({ request: { parts, keys }, shards }: Attempt): Run | undefined {
    let from = 0;
    for (const [at, [, count]] of parts.entries()) {
      const holders = this.holders.get(shards[at] as ShardTransactions);
      for (const [key] of holders?.size ? keys.slice(from, from + count) : []) {
        const holder = holders?.get(keyIdentity(key));
        if (holder !== undefined) return holder;
      }
      from += count;
    }
    return undefined;
  }

  /** Starts attempts in as few runs as possible. Each attempt tries only its kind's latest run. */
  private startMerged(attempts: readonly Attempt[], isRepeated: boolean): void {
    const kindOf = ({ caller, request }: Attempt) =>
      `${isClientNode(caller.node)} ${request.parts.map(([shard]) => shard)}`;
    for (const sameKind of Map.groupBy(attempts, kindOf).values()) {
      let [merged, included]: [MergedRequest, Attempt[]] = [new MergedRequest(), []];
      const start = () => {
        const isAlone = included.length === 1;
        const run = isAlone
          ? new Run(included)
          : new Run(included, merged, merged.build(--this.lastMerged));
        run.isRepeated = isRepeated;
        this.claimNext(run, 0);
        [merged, included] = [new MergedRequest(), []];
      };
      for (const attempt of sameKind) {
        const isSame = attempt.shards.every((it, at) => it === (included[0] ?? attempt).shards[at]);
        if (sameKind.length > 1 && !(isSame && merged.add(attempt.request))) {
          start();
          merged.add(attempt.request);
        }
        included.push(attempt);
      }
      start();
    }
  }

  /** Claims shard by shard, so that it waits only in lock order. `from` is the part's first key. */
  private claimNext(run: Run, from: number): void {
    const { request, parts } = run;
    const { caller, shards } = run.first;
    const end = from + (request.parts[parts.length]?.[1] as number);
    const own = { ...request, keys: request.keys.slice(from, end) };
    const onHeld = () => {
      if (run.state !== "claiming") return;
      if (parts.length < shards.length) return this.claimNext(run, end);
      this.held.push(run);
      this.batcher.add();
    };
    const shard = shards[parts.length] as ShardTransactions;
    parts.push(shard.join(own, caller, onHeld, (reply) => this.partEnded(run, reply)));
  }

  private partEnded(run: Run, ending: TransactionReply): void {
    const { state, endings, parts, attempts, replies } = run;
    if (state !== "proposed") {
      this.fail(run, ending.type === "elsewhere" ? retryFor("moved") : ending);
      return;
    }
    if (endings.push(ending) < parts.length) return;
    const isApplied = endings.every((it) => it === DONE);
    for (const [at, attempt] of attempts.entries()) {
      const reply = isApplied ? (replies[at] as TransactionReply) : UNKNOWN;
      if (reply.type === "failed") refuse(attempt, reply);
      else attempt.reply(reply);
    }
    if (isApplied && attempts.length + run.waiting.length > 1) {
      run.state = "applied";
      this.gathering.getOrInsert(run.first.group, []).push(run);
      this.reconsider(run.first.group);
    } else this.startWaiting(run);
  }

  /**
   * A merged run's failure is final for nobody. The attempts that it names continue alone, and the
   * others together, but only once, which bounds the work.
   */
  private fail(run: Run, failure: TransactionReply): void {
    if (run.state === "failed") return;
    const { request, parts, attempts, merged, first, isRepeated, state } = run;
    run.state = "failed";
    for (const part of parts) part.leave();
    if (request.turn !== undefined)
      for (const shard of first.shards.slice(parts.length))
        void shard.handle({ type: "release", request: request.turn }, first.caller);
    if (merged === undefined) refuse(first, failure);
    else {
      const culprits = merged.culpritsOf(failure);
      const isAlone = (_: Attempt, at: number) =>
        isRepeated || culprits.size === 0 || culprits.has(at);
      this.startMerged(
        attempts.filter((it, at) => !isAlone(it, at)),
        true,
      );
      for (const attempt of attempts.filter(isAlone)) this.claimNext(new Run([attempt]), 0);
    }
    if (state !== "claiming") this.startWaiting(run);
  }

  private startWaiting(run: Run): void {
    for (const [at, { keys }] of run.parts.entries()) {
      const holders = this.holders.get(run.first.shards[at] as ShardTransactions);
      for (const { identity } of keys) if (holders?.get(identity) === run) holders.delete(identity);
    }
    if (run.waiting.length > 0) this.startMerged(run.waiting.splice(0), false);
  }

  private advance(): void {
    const { held, grown, due, ready, gathering } = this;
    this.held = [];
    for (const shard of shardsOf(held)) shard.tick();
    for (const run of held) {
      if (run.state !== "claiming") continue;
      guarded([run], () => {
        const failure = this.evaluate(run);
        if (failure === null) this.stage(run);
        else this.fail(run, failure);
      });
    }
    for (const group of new Set([...due, ...grown])) {
      const runs = (ready.get(group) ?? []).filter(({ state }) => state === "staged");
      const isDue = due.delete(group);
      grown.delete(group);
      const onRound = () => this.roundDue(group);
      const applied = gathering.get(group) ?? [];
      const count = applied.reduce((sum, { waiting }) => sum + waiting.length, runs.length);
      if (!isDue && (runs[0] ?? applied[0])?.home.awaitsRound(count, onRound)) continue;
      ready.delete(group);
      gathering.delete(group);
      for (const run of applied) this.startWaiting(run);
      guarded(runs, () => this.proposeAll(runs));
    }
  }

  private reconsider(group: number): void {
    this.grown.add(group);
    this.batcher.add();
  }

  private roundDue(group: number): void {
    this.due.add(group);
    this.batcher.add();
  }

  /** Runs the operations. Returns why the run cannot commit, or `null`. */
  private evaluate(run: Run): TransactionReply | null {
    const { request, parts, merged } = run;
    const { caller, shards } = run.first;
    if (shards.some((shard) => shard.hasAbandonedEntries)) return APART;
    if (parts.some((part) => part.isDue())) return retryFor("locked");
    for (const { keys } of parts)
      for (const { endsAfter } of keys)
        if (endsAfter !== 0) run.firstExpiry = Math.min(run.firstExpiry, endsAfter);
    const evaluation = evaluate(request, parts, isClientNode(caller.node), merged?.resultPlaces);
    run.evaluation = evaluation;
    let from = 0;
    for (const part of parts) {
      part.evaluated(evaluation.slice(from, from + part.keys.length));
      from += part.keys.length;
    }
    const { failure } = evaluation;
    // In two phases, each shard may take as much as all of them together here.
    if (failure?.type === "rejected" && failure.code === "TRANSACTION_TOO_LARGE") return APART;
    if (failure !== null) return failure;
    return shards.filter((shard) => shard.announcesFirst()).length > 0 ? retryFor("moved") : null;
  }

  /** Locks the keys that change, and reserves and checks the unique terms that they insert. */
  private stage(run: Run): void {
    const { request, parts, home } = run;
    const { caller, shards } = run.first;
    run.state = "staged";
    run.epochs = shards.map(({ unique }) => unique.epoch);
    for (const [at, { keys }] of parts.entries()) {
      const holders = this.holders.getOrInsertComputed(
        shards[at] as ShardTransactions,
        () => new Map(),
      );
      for (const { identity } of keys) holders.set(identity, run);
    }
    const terms = parts.map((part) => part.stage());
    const writer = attemptName([caller.node, caller.incarnation, request.request]);
    const check = checkTerms(home.unique, writer, terms, request, run.evaluation as Evaluation);
    if (check === null) this.enqueue(run);
    void check?.then((found) => {
      if (found === null) this.enqueue(run);
      else this.fail(run, found);
      this.batcher.add();
    });
  }

  private enqueue(run: Run): void {
    const { group } = run.first;
    this.ready.getOrInsert(group, []).push(run);
    this.grown.add(group);
  }

  private proposeAll(runs: readonly Run[]): void {
    let sections = new Map<ShardTransactions, ControlSection[]>();
    let entryBytes = 0;
    for (const run of runs) {
      const obstacle = run.state === "staged" ? this.obstacleTo(run) : retryFor("moved");
      if (obstacle !== null) {
        this.fail(run, obstacle);
        continue;
      }
      const { attempts, parts, home, merged } = run;
      const { results, bytes } = run.evaluation as Evaluation;
      run.state = "proposed";
      run.replies = attempts.map(
        (_, at) => merged?.replyTo(at, results, bytes) ?? { type: "done", results, bytes },
      );
      const receipts = attempts.map(({ id, request }, at): Receipt => {
        const reply = run.replies[at];
        return { id, request, results: reply?.type === "done" ? reply.results : undefined };
      });
      const blank = [{ ...(receipts[0] as Receipt), results: undefined }];
      for (const [at, part] of parts.entries()) {
        const shard = run.first.shards[at] as ShardTransactions;
        sections.getOrInsert(shard, []).push(...part.sections(shard === home ? receipts : blank));
      }
      entryBytes += bytes;
      if (entryBytes < JOINT_ENTRY_BYTES_MAX) continue;
      this.propose(sections);
      [sections, entryBytes] = [new Map(), 0];
    }
    if (sections.size > 0) this.propose(sections);
  }

  /** Why a shard might not apply its part, or an attempt must not commit. */
  private obstacleTo(run: Run): TransactionReply | null {
    const { attempts, parts, home, epochs, firstExpiry } = run;
    const { shards } = run.first;
    if (!parts.every((part) => part.keepsKeys())) return retryFor("moved");
    // The expiry scan does not wait for held keys.
    if (shards.some(({ now }) => now >= firstExpiry)) return retryFor("locked");
    const isCurrent = shards.every(({ unique }, at) => unique.epoch === epochs[at]);
    const isOpen = ({ id, request }: Attempt) =>
      this.engine.isAttemptOpen(home.id, ...id, request.home[2], Math.floor(home.now));
    return isCurrent && attempts.every(isOpen) ? null : retryFor("outdated");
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

function homeOf({ shards }: Attempt): ShardTransactions {
  return shards.at(-1) as ShardTransactions;
}

function refuse(attempt: Attempt, failure: TransactionReply): void {
  attempt.reply(homeOf(attempt).logRefusal(attempt.request, attempt.caller, failure));
}

function shardsOf(runs: readonly Run[]): Set<ShardTransactions> {
  const shards = new Set<ShardTransactions>();
  for (const { first } of runs) for (const shard of first.shards) shards.add(shard);
  return shards;
}

/** After an unexpected error, the shards give up their work, which ends the runs. */
function guarded(runs: readonly Run[], work: () => void): void {
  try {
    work();
  } catch (error) {
    for (const shard of shardsOf(runs)) shard.fail(error);
  }
}
