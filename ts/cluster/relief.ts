/**
 * Finds who is to lead in place of a node whose event loop is held again and again: all callers of its groups wait each time.
 *
 * Such a node says so to all others. One *relieves* it that ran smoothly in the same time, and for as long as it has not
 * to say the same. That is a preference: it keeps nobody from leading where no other can.
 *
 * Invariants:
 * - a single stall changes nothing, and neither do stalls that all have alike;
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
import { StallRecord } from "./stall-record.ts";

/**
 * Types of the calls. With `tell` the caller's stalls began `age` milliseconds ago and count for `left` more, and some
 * node relieves it if `isRelieved`. The answer: whether this one does.
 */
const CALL = { tell: "stalls.tell", pardon: "stalls.pardon" } as const;

/** What is said of a node that is relieved. */
export const STALLS =
  "has its event loop held again and again, so others lead where they can: give long work to a worker thread";

/** What relief acts through. */
export interface ReliefPorts {
  readonly node: number;
  readonly calls: Pick<HostCalls, "call" | "handle">;
  /** The fleet's state as this node knows it. */
  fleet(): FleetState;
  /** Who relieves whom has changed, other than by the passing of time. */
  changed(): void;
  /** This node is relieved from now on. */
  begun(): void;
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

/** What another node has told, and was answered. */
interface Word {
  readonly incarnation: number;
  readonly until: number;
  readonly isRelieved: boolean;
  readonly answer: boolean;
}

/** See the head of this file. */
export class Relief {
  private readonly ports: ReliefPorts;
  private readonly words = new Map<number, Word>();
  private record = new StallRecord(Number.POSITIVE_INFINITY);
  private spell: Spell | undefined;
  /** When the next look is, and what cancels it. */
  private next: { readonly due: number; readonly cancel: Cancel } | undefined;

  constructor(ports: ReliefPorts) {
    this.ports = ports;
    ports.calls.handle(CALL.tell, (message, caller) => this.answer(message, caller));
    ports.calls.handle(CALL.pardon, () => this.pardon(ports.node));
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

  /** Is `heir` to lead in place of `node`? One of them is this node. */
  relieves(heir: number, node: number): boolean {
    if (heir === this.ports.node)
      return this.spell === undefined && this.wordOf(node)?.answer === true;
    return this.spell?.answers.get(heir) === true && this.wordOf(heir) === undefined;
  }

  /** Is any other to lead in place of a node? */
  isRelieved(node: number): boolean {
    const self = this.ports.node;
    if (node !== self) return this.relieves(self, node) || this.wordOf(node)?.isRelieved === true;
    return [...(this.spell?.answers.keys() ?? [])].some((heir) => this.relieves(heir, self));
  }

  /** Has a node's stalls so far forgotten. That may be lost on its way. */
  pardon(node: number): void {
    const { ports } = this;
    if (node !== ports.node) {
      void this.call(node, { type: CALL.pardon });
      return;
    }
    this.record = new StallRecord(ports.elapsed());
    this.spell = undefined;
    const over = { type: CALL.tell, age: 0, left: 0, isRelieved: false };
    for (const other of this.others()) void this.call(other, over);
  }

  private lookSoon(): void {
    const { ports } = this;
    this.next?.cancel();
    const cancel = ports.schedule(STALL_LOOK_MS, () => this.look());
    this.next = { due: ports.elapsed() + STALL_LOOK_MS, cancel };
  }

  private look(): void {
    const { next, record } = this;
    if (next === undefined) return;
    const now = this.ports.elapsed();
    this.lookSoon();
    const since = record.add(next.due, now) ? record.beginOf(STALLS_BORNE_MS) : undefined;
    if (since !== undefined) {
      const until = now + STALLS_KNOWN_MS;
      this.spell ??= { since, until, toldAt: Number.NEGATIVE_INFINITY, answers: new Map() };
      Object.assign(this.spell, { since, until });
    }
    const { spell } = this;
    if (spell === undefined || spell.until <= now) this.spell = undefined;
    else if (now - spell.toldAt >= STALLS_TOLD_MS) this.tell(spell, now);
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
    if (spell.answers.size === 0) this.ports.begun();
    spell.answers.set(node, answer);
    this.ports.changed();
  }

  private answer({ age, left, isRelieved }: CallMessage, { node, incarnation }: Caller): boolean {
    const { ports } = this;
    // The same stall may have held this node, whose timer has yet to fire.
    this.look();
    const now = ports.elapsed();
    const did = this.relieves(ports.node, node);
    const wasSmooth = this.record.totalFrom(now - Number(age)) < STALLS_SMOOTH_MS;
    const answer = did || (wasSmooth && this.spell === undefined);
    const until = now + Math.min(Number(left), STALLS_KNOWN_MS);
    for (const [other, word] of this.words) if (word.until <= now) this.words.delete(other);
    this.words.set(node, { incarnation, until, isRelieved: isRelieved === true, answer });
    const does = this.relieves(ports.node, node);
    if (does !== did) ports.changed();
    return does;
  }

  /** What counts of a node's stalls: nothing once it was started anew. */
  private wordOf(node: number): Word | undefined {
    const word = this.words.get(node);
    if (word === undefined) return undefined;
    const isSame = this.ports.fleet().nodes.get(node)?.incarnation === word.incarnation;
    return isSame && word.until > this.ports.elapsed() ? word : undefined;
  }

  private others(): number[] {
    return [...this.ports.fleet().nodes.keys()].filter((id) => id !== this.ports.node);
  }

  private call(node: number, message: CallMessage): Promise<unknown> {
    return this.ports.calls.call(node, message, STALLS_TOLD_MS).catch(() => undefined);
  }
}
