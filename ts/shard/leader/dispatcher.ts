/** Routes the commands that reach a shard's leader, and delivers their results. */

import { encodeValue } from "../../base/codec/value.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { isClientNode } from "../../base/limits.ts";
import { EncodedResult, Refusal, type Result } from "../../replica/machine/machine.ts";
import { isFinal } from "../../replica/machine/sessions.ts";
import { type Call, encodedKey, parkedArgument, readArgument } from "../commands/calls.ts";
import { acknowledgeBelow, type Sender, Senders } from "../commands/senders.ts";
import {
  type Answer,
  AWAITS_TRANSFER,
  isStep,
  type Released,
  RUN_AGAIN,
  type StepCommand,
  stale,
} from "../format/entry.ts";
import { beingRestored, unreadableRefusal } from "../protocol/refusals.ts";
import type { ClearCommand, ShardCommand, ShardReply } from "../protocol/requests.ts";
import { blocksKey } from "../protocol/restore-scope.ts";
import { OpenTickets } from "./intake/intake.ts";
import type { LeaderContext } from "./leader-context.ts";
import { beingMoved } from "./read/reads.ts";
import type { ShardClock } from "./shard-clock.ts";
import type { BulkOperations } from "./write/bulk-operations.ts";
import type { KeyQueues } from "./write/key-queues.ts";

/** Replicates a transfer step. */
type Step = (step: StepCommand) => Promise<ShardReply | Refusal>;

/**
 * Commands on owned keys go to `KeyQueues`, and those on many keys to `BulkOperations`. Forwarded
 * commands on other keys are logged unexecuted, for the state machine to decide.
 */
export class Dispatcher {
  readonly senders: Senders = new Senders();
  readonly tickets: OpenTickets;
  private readonly context: LeaderContext;
  private readonly queues: KeyQueues;
  private readonly bulk: BulkOperations;
  private readonly clock: ShardClock;
  private readonly step: Step;
  private readonly parked = new ParkedCalls();
  /** The local callers' session, set by the first local command since the last flush. */
  private own: Sender | null = null;

  constructor(
    context: LeaderContext,
    queues: KeyQueues,
    bulk: BulkOperations,
    clock: ShardClock,
    step: Step,
  ) {
    this.context = context;
    this.queues = queues;
    this.bulk = bulk;
    this.clock = clock;
    this.step = step;
    this.tickets = new OpenTickets(context.sendResults);
  }

  /** Runs a command from the local fast path. */
  runLocal(call: Call): void {
    call.sender = this.own ??= this.beginLocal();
    this.dispatchInBurst(call);
    if (this.queues.isFull) this.writeNow();
  }

  private beginLocal(): Sender {
    this.clock.tick();
    return this.ownSender();
  }

  /** The local callers' session, with an up-to-date acknowledgement. */
  ownSender(): Sender {
    const { callers, callerSession } = this.context;
    const sender = this.senders.own(callerSession.node, callerSession.incarnation);
    acknowledgeBelow(sender, callers.acknowledged());
    return sender;
  }

  /** Proposes the batches of this turn, unless the engine holds them for its next round. */
  endTurn(): void {
    this.own = null;
    this.queues.endTurn();
  }

  /** Proposes the open batches at once. */
  writeNow(): void {
    this.own = null;
    this.queues.flush();
  }

  /** Dispatches a command from `Intake`. */
  dispatchForwarded(call: Call, isForHost: boolean): void {
    const isClient = isClientNode(call.sender.node);
    // A shard with an implicit key is an application's consensus group.
    const isForMembers = isForHost || this.context.onlyKey !== null;
    if (isClient && isForMembers) this.settled(call, membersOnly());
    else if (isForHost) this.dispatchForHost(call);
    else if (call.keyEnd === call.keyStart) this.dispatchKeyless(call);
    else if (this.bulk.isBlocking) this.bulk.hold(() => this.dispatchInBurst(call));
    else this.dispatch(call);
    // Flush early, so that the engine persists these commands while the next ones run.
    if (this.queues.isFull) this.writeNow();
  }

  /** Dispatches a command, deferring it if a synchronous burst has used up its time. */
  private dispatchInBurst(call: Call): void {
    const { shard, keys } = this.context;
    if (scheduler.isBurstOver() && shard.owns(call.hash))
      this.queues.deferred.deferUntilCommit(keys.get(call));
    this.dispatch(call);
  }

  /** Dispatches a keyed command. A resumed one runs even if a bulk operation has arrived since. */
  dispatch(call: Call): void {
    const { shard, keys } = this.context;
    const isOwned = shard.owns(call.hash);
    if (isOwned && (shard.blocked === undefined || !this.isBlocked(call))) {
      // The state machine would also find it stale, and refuse the whole batch.
      if (call.request < call.sender.acknowledged) this.settled(call, stale());
      else this.queues.take(keys.get(call), call);
      return;
    }
    // Earlier commands on the key must be redirected first.
    const key = keys.findOf(call);
    if (key !== undefined && !key.isIdle) key.wait(call);
    else if (call.ticket !== null) this.sendCall(call);
    // A claim on a key that has moved lapses.
    else if (!call.hasNoCaller)
      this.settled(call, isOwned ? beingRestored() : (shard.outside(call.hash) ?? beingMoved()));
  }

  /** Whether a restore blocks a command's key. Transactions are checked before they claim theirs. */
  private isBlocked(call: Call): boolean {
    const { shard, keys } = this.context;
    if (shard.blocked === undefined || call.hasNoCaller || !shard.owns(call.hash)) return false;
    return blocksKey(shard.blocked, keys.get(call).key) && !this.isLeaseUpkeep(call);
  }

  private isLeaseUpkeep(call: Call): boolean {
    try {
      return this.context.runner.module.leases?.isUpkeep(readArgument(call)) === true;
    } catch {
      // A malformed command is refused once it runs.
      return false;
    }
  }

  /** Logs a command on an unowned, locked or blocked key, to be parked, redirected or retried. */
  sendCall(call: Call): void {
    this.queues.send({
      call,
      write: (writer) => {
        const key = this.context.onlyKey?.encoded ?? encodedKey(call);
        writer.addCall(call.sender, call.request, key, parkedArgument(call));
      },
      onResult: (effect) => this.answered(call, (effect as readonly Answer[])[0]),
    });
  }

  private answered(call: Call, answer: Answer): void {
    const mustWait =
      answer === RUN_AGAIN || (answer instanceof Refusal && answer.code === "NOT_YET");
    if (mustWait && this.isBlocked(call)) this.settled(call, beingRestored());
    else if (answer === RUN_AGAIN) this.dispatch(call);
    else if (answer === AWAITS_TRANSFER) this.parked.add(call);
    else this.settled(call, answer);
  }

  /** Continues the parked commands that an applied entry has released. */
  release(released: readonly Released[]): void {
    for (const command of released) {
      for (const call of this.parked.take(command)) this.answered(call, command.answer);
    }
  }

  private dispatchKeyless(call: Call): void {
    call.key = this.context.onlyKey;
    if (call.key !== null) {
      if (this.bulk.isBlocking) this.bulk.hold(() => this.dispatch(call));
      else this.dispatch(call);
      return;
    }
    let command: ShardCommand | ClearCommand | null | undefined;
    try {
      command = readArgument(call) as typeof command;
    } catch (thrown) {
      this.settled(call, unreadableRefusal(thrown));
      return;
    }
    if (typeof command?.type !== "string") this.settled(call, noSuchCommand("without a type"));
    else if (command.type === "allWithin" || command.type === "clear") this.bulk.add(call, command);
    else if (isClientNode(call.sender.node)) this.settled(call, membersOnly());
    else if (command.type === "place") this.bulk.add(call, command);
    else if (command.type === "placeSpooled") this.bulk.addSpooled(call, command);
    else if (isStep(command)) this.dispatchStep(call, command);
    else this.settled(call, noSuchCommand(`of type ${String(command.type)}`));
  }

  /** A step comes as a command if its sender found no native leader to call. */
  private dispatchStep(call: Call, step: StepCommand): void {
    const onResult = (reply: ShardReply | Refusal) =>
      this.settled(call, reply instanceof Refusal ? reply : new EncodedResult(encodeValue(reply)));
    this.step(step).then(onResult, () => undefined); // On failure the ticket was already returned.
  }

  /** A consensus group is restored this way, because its other commands go to the module. */
  private dispatchForHost(call: Call): void {
    const command = readArgument(call) as ShardCommand | null | undefined;
    if (command?.type === "place") this.bulk.add(call, command);
    else if (command?.type === "placeSpooled") this.bulk.addSpooled(call, command);
    else this.sendCheck(call);
  }

  /** Requests checksums. The result is their log index. */
  private sendCheck(call: Call): void {
    this.queues.send({
      call,
      write: (writer) => writer.addCheck(),
      onResult: (index) => this.settled(call, index as number),
    });
  }

  /** Delivers a command's result to its local caller or its ticket. */
  settled(call: Call, result: Result): void {
    const { ticket } = call;
    this.context.heap.calls++;
    // The call lives until its whole buffer settles, and must not pin the result or the value.
    call.result = undefined;
    if (ticket === null) {
      this.context.callers.settled(call.request, result);
      if (isFinal(result)) call.key = null;
      if (result instanceof Refusal) result.thrown = undefined;
      return;
    }
    this.tickets.settled(ticket, call, result);
  }

  /** Forgets all senders, and returns the unanswered tickets to the engine. */
  giveUp(): void {
    this.parked.clear();
    this.senders.clear();
    this.own = null;
    this.tickets.giveUp();
  }
}

function membersOnly(): Refusal {
  return new Refusal("REJECTED", "only members may send this command");
}

function noSuchCommand(which: string): Refusal {
  return new Refusal("REJECTED", `a native shard has no command ${which}`);
}

/** The calls that the state machine has parked until their keys arrive by transfer. */
class ParkedCalls {
  /** Keyed by session and request number. */
  private readonly calls = new Map<string, Call[]>();

  /** Adds a call. A command may arrive twice, and each call needs a reply. */
  add(call: Call): void {
    const name = nameOf(call.sender, call.request);
    const calls = this.calls.get(name);
    if (calls === undefined) this.calls.set(name, [call]);
    else calls.push(call);
  }

  /** Removes a released command's calls. One parked by another leader has none, and is retried. */
  take(command: Released): readonly Call[] {
    const name = nameOf(command, command.request);
    const calls = this.calls.get(name) ?? [];
    this.calls.delete(name);
    return calls;
  }

  clear(): void {
    this.calls.clear();
  }
}

function nameOf({ node, incarnation }: Pick<Released, "node" | "incarnation">, request: number) {
  return `${node}/${incarnation}/${request}`;
}
