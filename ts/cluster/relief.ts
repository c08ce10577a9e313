/**
 * Finds who is to lead in place of a node that stalls or starts again and again: all callers of its groups wait each time.
 *
 * A node whose event loop is held says so to all others. One *relieves* it that ran smoothly in the same time, and for as
 * long as it has not to say the same. One that sees another start too often keeps what it has taken over from that,
 * and offers to take what it leads all the same, by an election or a hand-back that was under way.
 * Both are preferences: they keep nobody from leading where no other can.
 *
 * Invariants:
 * - a single stall changes nothing, and neither do stalls that all have alike, or that come with leading;
 * - a node counts on another one only by its word, so what it hands over is not handed back. Earlier releases give none;
 * - what is not repeated is forgotten, and nothing is sent while all run smoothly.
 */
import type { FleetState } from "../fleet/state.ts";
import {
  STALL_LOOK_MS,
  STALLS_BORNE_MS,
  STALLS_KNOWN_MS,
  STALLS_SMOOTH_MS,
  STALLS_TOLD_MS,
} from "../limits.ts";
import type { Caller, CallMessage, HostCalls } from "./calls.ts";
import type { Cancel } from "./membership.ts";
import { Restarts } from "./restarts.ts";
import { StallRecord } from "./stall-record.ts";

/**
 * Types of the calls. With `tell` the caller's stalls began `age` milliseconds ago and count for `left` more, and some
 * node relieves it if `isRelieved`. The answer: whether this one does. With `pardon` what is known of `node` is forgotten.
 * With `offer` the caller relieves this node for `OFFER_MS`, for its restarts.
 */
const CALL = { tell: "relief.tell", offer: "relief.offer", pardon: "relief.pardon" } as const;
const OFFER_MS: number = 2 * STALLS_TOLD_MS;

const STALLS =
  "has its event loop held again and again, so others lead where they can: give long work to a worker thread";
const RESTARTS =
  "starts again and again, so others lead where they can until it has run for a minute: look at why its process ends";

/** What relief acts through. */
export interface ReliefPorts {
  readonly node: number;
  readonly calls: Pick<HostCalls, "call" | "handle">;
  /** The fleet's state as this node knows it. */
  fleet(): FleetState;
  /** A group that this node leads may have a better leader now. */
  changed(): void;
  /** This node is relieved from now on. */
  warn(message: string): void;
  /** Milliseconds of the event loop that work for groups has taken so far. */
  served(): number;
  /** Milliseconds of a clock that never goes back. */
  elapsed(): number;
  /** Calls back once after so many milliseconds. */
  schedule(delay: number, callback: () => void): Cancel;
}

/** A time in which this node stalls. */
interface Spell {
  /** Since when it has last had more stalls than are borne. */
  since: number;
  until: number;
  toldAt: number;
  /** Whether they relieve it, of the nodes that once did. */
  readonly answers: Map<number, boolean>;
}

/** What another node has said counts for a time, and not once that was started anew. */
interface Said {
  readonly incarnation: number;
  readonly until: number;
}

/** What another node has told, and was answered. */
interface Word extends Said {
  readonly isRelieved: boolean;
  readonly answer: boolean;
}

/** See the head of this file. */
export class Relief {
  private readonly ports: ReliefPorts;
  private readonly words = new Map<number, Word>();
  private readonly offers = new Map<number, Said>();
  private offeredAt = Number.NEGATIVE_INFINITY;
  private readonly restarts = new Restarts();
  /** The nodes whose pardon is on its way. */
  private readonly pardoning = new Set<number>();
  private record = new StallRecord(Number.POSITIVE_INFINITY);
  private spell: Spell | undefined;
  /** When the next look is, what was served when it was planned, and what cancels it. */
  private next: Readonly<{ due: number; served: number; cancel: Cancel }> | undefined;

  constructor(ports: ReliefPorts) {
    this.ports = ports;
    ports.calls.handle(CALL.tell, (message, caller) => this.answer(message, caller));
    ports.calls.handle(CALL.offer, (_, caller) => this.takeOffer(caller));
    ports.calls.handle(CALL.pardon, ({ node }) => this.forget(Number(node)));
  }

  /** Starts to look; the node is in its cluster. */
  start(): void {
    if (this.next !== undefined) return;
    this.record = new StallRecord(this.ports.elapsed());
    this.lookSoon();
  }

  /** Looks no more. */
  stop(): void {
    this.next?.cancel();
    this.next = this.spell = undefined;
  }

  /** The fleet's state has changed. */
  fleetChanged(): void {
    this.restarts.follow(this.ports.fleet().nodes, this.ports.elapsed());
  }

  /** Is `heir` to lead in place of `node`? One of them is this node. */
  relieves(heir: number, node: number): boolean {
    if (heir === this.ports.node) return this.hasPromised(node) || this.isOnProbation(node);
    const isSound = () => this.wordOf(heir) === undefined && !this.isOnProbation(heir);
    return (this.spell?.answers.get(heir) === true || this.hasOffered(heir)) && isSound();
  }

  /** Says of each node why others lead in its place, if they do. */
  warnings(): string[] {
    return [...this.ports.fleet().nodes.values()].flatMap(({ id, name }) => {
      const hasOffer = id === this.ports.node && this.others().some((it) => this.hasOffered(it));
      if (hasOffer || this.isOnProbation(id)) return `node ${name} ${RESTARTS}`;
      return this.isRelieved(id) ? `node ${name} ${STALLS}` : [];
    });
  }

  /** Has all forget a node's stalls and starts so far. That may be lost on its way. */
  pardon(node: number): void {
    this.forget(node);
    if (this.pardoning.has(node)) return;
    this.pardoning.add(node);
    const calls = this.others().map((other) => this.call(other, { type: CALL.pardon, node }));
    void Promise.all(calls).then(() => this.pardoning.delete(node));
  }

  private forget(node: number): void {
    const { ports } = this;
    const did = this.relieves(ports.node, node);
    this.words.delete(node);
    this.restarts.forget(node);
    if (did) ports.changed();
    if (node === ports.node) this.offers.clear();
    if (node !== ports.node || this.spell === undefined) return;
    this.record = new StallRecord(ports.elapsed());
    this.spell = undefined;
    this.lookSoon();
  }

  private isOnProbation(node: number): boolean {
    return this.restarts.isOnProbation(node, this.ports.elapsed());
  }

  private hasOffered(heir: number): boolean {
    return this.counts(heir, this.offers.get(heir));
  }

  private hasPromised(node: number): boolean {
    return this.spell === undefined && this.wordOf(node)?.answer === true;
  }

  /** Is any other to lead for a node's stalls? */
  private isRelieved(node: number): boolean {
    const self = this.ports.node;
    if (node !== self) return this.hasPromised(node) || this.wordOf(node)?.isRelieved === true;
    return this.others().some((heir) => this.relieves(heir, self));
  }

  private lookSoon(): void {
    const { ports } = this;
    this.next?.cancel();
    const cancel = ports.schedule(STALL_LOOK_MS, () => this.look());
    this.next = { due: ports.elapsed() + STALL_LOOK_MS, served: ports.served(), cancel };
  }

  private look(): void {
    const { next, record } = this;
    if (next === undefined) return;
    const now = this.ports.elapsed();
    this.lookSoon();
    const hasStalled = record.add(next.due, now, this.ports.served() - next.served);
    const since = hasStalled ? record.beginOf(STALLS_BORNE_MS) : undefined;
    if (since !== undefined) {
      const until = now + STALLS_KNOWN_MS;
      this.spell ??= { since, until, toldAt: Number.NEGATIVE_INFINITY, answers: new Map() };
      Object.assign(this.spell, { since, until });
    }
    const { spell } = this;
    if (spell === undefined || spell.until <= now) this.spell = undefined;
    else if (now - spell.toldAt >= STALLS_TOLD_MS) this.tell(spell, now);
    if (now - this.offeredAt >= STALLS_TOLD_MS) this.offer(now);
  }

  /** The last one is over before this node hands back, also if it took all the time of a call. */
  private offer(now: number): void {
    this.offeredAt = now;
    const end = now + STALLS_TOLD_MS + OFFER_MS;
    for (const node of this.others())
      if (this.restarts.isOnProbation(node, end)) void this.call(node, { type: CALL.offer });
  }

  private takeOffer({ node, incarnation }: Caller): void {
    const did = this.hasOffered(node);
    this.note(this.offers, node, { incarnation, until: this.ports.elapsed() + OFFER_MS });
    if (!did) this.ports.changed();
  }

  private tell(spell: Spell, now: number): void {
    spell.toldAt = now;
    const isRelieved = this.isRelieved(this.ports.node);
    const word = { type: CALL.tell, age: now - spell.since, left: spell.until - now, isRelieved };
    for (const other of this.others())
      void this.call(other, word).then((answer) => this.heard(spell, other, answer === true));
  }

  private heard(spell: Spell, node: number, answer: boolean): void {
    if (spell !== this.spell || answer === (spell.answers.get(node) ?? false)) return;
    if (spell.answers.size === 0) this.ports.warn(`this node ${STALLS}`);
    spell.answers.set(node, answer);
    this.ports.changed();
  }

  private answer({ age, left, isRelieved }: CallMessage, { node, incarnation }: Caller): boolean {
    const { ports } = this;
    // The same stall may have held this node, whose timer has yet to fire.
    this.look();
    const now = ports.elapsed();
    const did = this.hasPromised(node);
    const wasSmooth = this.record.totalFrom(now - Number(age)) < STALLS_SMOOTH_MS;
    const answer = did || (wasSmooth && this.spell === undefined);
    const until = now + Math.min(Number(left), STALLS_KNOWN_MS);
    this.note(this.words, node, { incarnation, until, isRelieved: isRelieved === true, answer });
    return this.hasPromised(node);
  }

  /** Notes what a node has said, and forgets what counts no more of others. */
  private note<What extends Said>(all: Map<number, What>, node: number, said: What): void {
    const now = this.ports.elapsed();
    for (const [other, { until }] of all) if (until <= now) all.delete(other);
    all.set(node, said);
  }

  private wordOf(node: number): Word | undefined {
    const word = this.words.get(node);
    return this.counts(node, word) ? word : undefined;
  }

  private counts(node: number, said: Said | undefined): boolean {
    if (said === undefined) return false;
    const isSame = this.ports.fleet().nodes.get(node)?.incarnation === said.incarnation;
    return isSame && said.until > this.ports.elapsed();
  }

  private others(): number[] {
    return [...this.ports.fleet().nodes.keys()].filter((id) => id !== this.ports.node);
  }

  private call(node: number, message: CallMessage): Promise<unknown> {
    return this.ports.calls.call(node, message, STALLS_TOLD_MS).catch(() => undefined);
  }
}
