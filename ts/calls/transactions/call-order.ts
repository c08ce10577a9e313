/** Keeps a caller's writes from overtaking its earlier `atomic` operations and starting watches. */
import { encodeArgument } from "../../base/codec/argument.ts";
import { type Key, type KeyIdentity, keyIdentity } from "../../base/codec/key.ts";
import { decodeValue } from "../../base/codec/value.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { REQUESTS_IN_FLIGHT_MAX } from "../../base/limits.ts";
import {
  type CallSettings,
  callError,
  overloadError,
  remainderOf,
  totalTimeoutMs,
} from "../call.ts";
import { WAITING_BYTES_MAX } from "../write/retries.ts";

/** A key that its owner does not change. The keyspace's number may not be known yet. */
export interface NamedKey {
  readonly keyspace: string;
  readonly key: Key;
}

/** A ticket's position in the queue of one key. */
interface Link {
  readonly ticket: Ticket;
  readonly keyspace: string;
  readonly identity: KeyIdentity;
  previous: Link | undefined;
  next: Link | undefined;
}

/** Hashes of a keyspace whose writes wait, from `start` to before `end`. */
export interface HashRange {
  readonly start: number;
  readonly end: number;
  hashOf(key: Key): number;
}

/** All current holds on one range. */
interface Barrier {
  readonly range: HashRange;
  holds: number;
  /** Resolves once the holds so far are released. */
  released: Promise<unknown>;
}

let ranks = 0;

/** Orders the calls of this thread by age. A `CallClock` cannot: it jitters during a stall. */
export function nextRank(): number {
  return ranks++;
}

/** One call's position in the queues of all its keys. */
export class Ticket {
  /** Increases in call order. */
  readonly number: number;
  readonly rank: number = nextRank();
  readonly links: Link[] = [];
  /** Set while later transactions may join its next attempt: the groups that it needs, or not. */
  offer: ReadonlyMap<number, boolean> | undefined;
  private onChange: (() => void) | undefined;
  private leaving: PromiseWithResolvers<void> | undefined;
  private readonly unlink: (link: Link) => void;

  constructor(number: number, unlink: (link: Link) => void) {
    this.number = number;
    this.unlink = unlink;
  }

  /** The unfinished calls directly before it. */
  get predecessors(): Ticket[] {
    return this.links.flatMap(({ previous }) => previous?.ticket ?? []);
  }

  /** The calls directly after it. */
  get successors(): Ticket[] {
    return this.links.flatMap(({ next }) => next?.ticket ?? []);
  }

  get isFirst(): boolean {
    return this.links.every(({ previous }) => previous === undefined);
  }

  get isLast(): boolean {
    return this.links.every(({ next }) => next === undefined);
  }

  /** Resolves at `leave`. */
  get left(): Promise<void> {
    this.leaving ??= Promise.withResolvers<void>();
    return this.leaving.promise;
  }

  /** Whether every predecessor offers to share its attempt. */
  get mayShare(): boolean {
    return this.links.every(({ previous }) => !previous || previous.ticket.offer !== undefined);
  }

  /** Resolves once `isReady` holds. It is asked again whenever a predecessor leaves or offers. */
  until(isReady: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      this.onChange = () => isReady() && resolve();
      this.onChange();
    });
  }

  /** Invites its successors into its next attempt. */
  makeOffer(needs: ReadonlyMap<number, boolean>): void {
    this.offer = needs;
    for (const successor of this.successors) successor.onChange?.();
  }

  /** Lets later calls proceed. Idempotent. */
  leave(): void {
    const { successors } = this;
    this.onChange = undefined;
    for (const link of this.links.splice(0)) this.unlink(link);
    this.leaving?.resolve();
    for (const successor of successors) successor.onChange?.();
  }
}

/**
 * A queue per key of the unfinished `atomic` operations of one node or client, and of the commands
 * that were called after them. A call joins all its queues at once, so waits cannot form a cycle.
 *
 * A command leaves its queue when it is sent. `CommandSender` keeps its order from then on, and a
 * transaction waits for it there.
 *
 * A starting watch holds ranges of hashes, so that no later write precedes its position.
 */
export class CallOrder {
  /** The number of the next ticket. */
  next = 0;
  /** The last link of each queue, by keyspace. */
  private readonly tails = new Map<string, Map<KeyIdentity, Link>>();
  /** By keyspace and range, so that a write's work does not grow with the number of holds. */
  private readonly barriers = new Map<string, Map<string, Barrier>>();
  private heldCommands = 0;
  private heldBytes = 0;
  private readonly delayClose: <T>(command: Promise<T>) => Promise<T>;

  /** To its caller, a held command is in flight, so closing must wait for it through `delayClose`. */
  constructor(delayClose: <T>(command: Promise<T>) => Promise<T>) {
    this.delayClose = delayClose;
  }

  get isEmpty(): boolean {
    return this.tails.size === 0 && this.barriers.size === 0;
  }

  /** Whether a command on this key has to wait. */
  has(named: NamedKey): boolean {
    const isQueued = this.tails.get(named.keyspace)?.has(keyIdentity(named.key)) === true;
    return isQueued || this.barriersAt(named).length > 0;
  }

  /** Makes later writes in a range wait. Returns an idempotent function that releases them. */
  holdRange(keyspace: string, range: HashRange): () => void {
    const barriers = this.barriers.getOrInsertComputed(keyspace, () => new Map());
    const name = `${range.start} ${range.end}`;
    const barrier = barriers.getOrInsert(name, { range, holds: 0, released: Promise.resolve() });
    barrier.holds++;
    const { promise: released, resolve } = Promise.withResolvers<void>();
    barrier.released = barrier.released.then(() => released);
    let isHeld = true;
    return () => {
      if (!isHeld) return;
      isHeld = false;
      resolve();
      if (--barrier.holds === 0) barriers.delete(name);
      if (barriers.size === 0) this.barriers.delete(keyspace);
    };
  }

  /** Queues a call on its keys, which may repeat. The caller must `leave`. */
  enter(keys: readonly NamedKey[]): Ticket {
    const released = keys.flatMap((key) => this.barriersAt(key));
    if (released.length > 0) {
      const placeholder = this.append(keys);
      void Promise.all(released).then(() => placeholder.leave());
    }
    return this.append(keys);
  }

  private barriersAt({ keyspace, key }: NamedKey): Promise<unknown>[] {
    const released: Promise<unknown>[] = [];
    let hash: number | undefined;
    for (const barrier of this.barriers.get(keyspace)?.values() ?? []) {
      hash ??= barrier.range.hashOf(key);
      if (hash >= barrier.range.start && hash < barrier.range.end) released.push(barrier.released);
    }
    return released;
  }

  private append(keys: readonly NamedKey[]): Ticket {
    const ticket = new Ticket(this.next++, this.unlink);
    for (const { keyspace, key } of keys) {
      const tails = this.tails.get(keyspace) ?? new Map<KeyIdentity, Link>();
      const identity = keyIdentity(key);
      const previous = tails.get(identity);
      if (previous?.ticket === ticket) continue;
      const link = { ticket, keyspace, identity, previous, next: undefined };
      if (previous !== undefined) previous.next = link;
      this.tails.set(keyspace, tails.set(identity, link));
      ticket.links.push(link);
    }
    return ticket;
  }

  /**
   * Sends a command once the earlier calls on its key have left, with a copy of its argument and the
   * time that remains. Errors that come before that pass through `refuse`.
   * @throws `DATA_CLONE`, `OVERLOADED`
   */
  hold<T>(
    target: NamedKey,
    argument: unknown,
    call: CallSettings,
    send: (argument: unknown, rest: CallSettings) => Promise<T>,
    refuse: (error: unknown) => Promise<never>,
  ): Promise<T> {
    const where = { keyspace: target.keyspace };
    if (this.heldCommands >= REQUESTS_IN_FLIGHT_MAX)
      throw overloadError("commands_in_flight", where);
    if (this.heldBytes >= WAITING_BYTES_MAX) throw overloadError("command_bytes", where);
    const encoded = encodeArgument(argument);
    const ticket = this.enter([target]);
    const since = performance.now();
    this.heldCommands++;
    this.heldBytes += encoded.length;
    const isFirst = ticket.until(() => ticket.isFirst);
    const sent = within(isFirst, totalTimeoutMs(call), call.signal).then((outcome) => {
      try {
        if (outcome !== ENDED)
          return send(decodeValue(encoded), remainderOf(call, performance.now() - since));
        return refuse(
          callError(call.signal?.aborted ? "ABORTED" : "TIMEOUT", "not applied", where),
        );
      } finally {
        this.heldCommands--;
        this.heldBytes -= encoded.length;
        ticket.leave();
      }
    });
    return this.delayClose(sent);
  }

  /**
   * Resolves once the key's current holds are released, and its calls with numbers below `end` have
   * left. `undefined`: there are none.
   */
  afterKey(named: NamedKey, end: number): Promise<void> | undefined {
    const released = this.barriersAt(named);
    if (released.length === 0) return this.afterTickets(named, end);
    return Promise.all(released).then(() => this.afterTickets(named, end));
  }

  private afterTickets({ keyspace, key }: NamedKey, end: number): Promise<void> | undefined {
    let link = this.tails.get(keyspace)?.get(keyIdentity(key));
    while (link !== undefined && link.ticket.number >= end) link = link.previous;
    // A call that gives up leaves before its predecessors.
    return link?.ticket.left.then(() => this.afterTickets({ keyspace, key }, end));
  }

  /** Resolves once a keyspace's current calls and holds have ended. `undefined`: there are none. */
  afterKeyspace(keyspace: string): Promise<unknown> | undefined {
    const left = Array.from(this.barriers.get(keyspace)?.values() ?? [], (it) => it.released);
    for (const tail of this.tails.get(keyspace)?.values() ?? []) {
      for (let link: Link | undefined = tail; link !== undefined; link = link.previous)
        left.push(link.ticket.left);
    }
    return left.length === 0 ? undefined : Promise.all(left);
  }

  private readonly unlink = ({ keyspace, identity, previous, next }: Link): void => {
    if (previous !== undefined) previous.next = next;
    if (next !== undefined) {
      next.previous = previous;
      return;
    }
    const tails = this.tails.get(keyspace) as Map<KeyIdentity, Link>;
    if (previous !== undefined) tails.set(identity, previous);
    else tails.delete(identity);
    if (tails.size === 0) this.tails.delete(keyspace);
  };
}
