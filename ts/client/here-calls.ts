/**
 * Commands of this node's callers on keys of shards that it leads: they go there as they are, and are
 * neither written nor given to the engine.
 */
import { encodeHeld, holdValue, TOO_LARGE } from "../codec/value.ts";
import { CommandId } from "../leader/command-id.ts";
import type { LedShard } from "../leader/led-shard.ts";
import { LiveKey, NOT_FOUND_YET } from "../leader/live-key.ts";
import { Call, type Callers, type ForgottenKey } from "../leader/tickets.ts";
import {
  HELD_AMONG_MIN,
  HELD_BYTES_MIN,
  HELD_BYTES_SHARED,
  HELD_PARTS_MIN,
  HELD_PARTS_SHARED,
  REQUESTS_IN_FLIGHT_MAX,
} from "../limits.ts";
import type { Result } from "../machine/machine.ts";
import type { KeyHash } from "../native/engine-types.ts";
import { COMMAND_REFUSAL } from "../native/frames.ts";
import type { CallSettings } from "./call.ts";
import type { Requests } from "./requests.ts";
import { SentKeys } from "./sent-keys.ts";

type Numbers = Pick<
  Requests<object>,
  "next" | "acknowledged" | "areSettledBelow" | "isThrough" | "isUnderWay" | "inFlight"
>;

/** What they need of the client. */
export interface HereContext {
  /** May a command go out now, before which nothing waits on its key? */
  isFree(route: number, key: LiveKey): boolean;
  /** Keeps a command, which has the next number, until it is settled. */
  add(call: Call, settings: CallSettings): Promise<unknown>;
  settled(request: number, result: Result): void;
  refused(request: number, reason: number, unknown: boolean): void;
  workedOff(group: number): void;
  /** No later request was sent again, or waits to be sent. */
  lastRetried(): number;
}

/** See the head of this file. */
export class HereCalls implements Callers {
  /** Those whose keys were forgotten while they were held up: nothing that is sent may pass them. */
  readonly unkeyed: number[] = [];
  private readonly sent = new SentKeys();
  /** The last request that was sent for the first time, on any key. */
  private lastOfAll = 0;
  private readonly requests: Numbers;
  private readonly context: HereContext;

  constructor(requests: Numbers, context: HereContext) {
    this.requests = requests;
    this.context = context;
  }

  /** The next request is sent: what is called later on its key must not overtake it. */
  sends(key: LiveKey | KeyHash | undefined): void {
    this.lastOfAll = this.requests.next;
    // A getter of its argument may have had the key forgotten.
    if (key instanceof LiveKey && key.holder !== null) key.lastSent = this.lastOfAll;
    else this.sent.note(this.lastOfAll, key?.hash);
  }

  openFrom(hash: number): number {
    return Math.max(this.sent.last(hash), this.context.lastRetried()) + 1;
  }

  forgot(key?: ForgottenKey): void {
    this.sent.note(key?.lastSent ?? this.lastOfAll, key?.hash);
    if (key === undefined || !this.requests.isUnderWay(key.lastHere)) return;
    this.sent.note(key.lastHere, key.hash);
    this.unkeyed.push(key.lastHere);
  }

  acknowledged(): number {
    return this.requests.acknowledged();
  }

  settled(request: number, result: Result): void {
    this.context.settled(request, result);
  }

  givenBack(request: number, unknown: boolean): void {
    this.context.refused(request, COMMAND_REFUSAL.notLeader, unknown);
  }

  workedOff(group: number): void {
    this.context.workedOff(group);
  }

  /** Makes a command; `null`: it has to be sent, or refused. @throws `DATA_CLONE` */
  command(
    route: number,
    key: LiveKey,
    argument: unknown,
    settings: CallSettings,
  ): Promise<unknown> | null {
    if (!this.isNext(route, key)) return null;
    const request = this.requests.next;
    const among = this.requests.inFlight + HELD_AMONG_MIN;
    const bytesMax = Math.max(HELD_BYTES_SHARED / among, HELD_BYTES_MIN) | 0;
    const partsMax = Math.max(HELD_PARTS_SHARED / among, HELD_PARTS_MIN) | 0;
    const shard = key.shard as LedShard;
    const held =
      shard.lasting === null
        ? holdValue(argument, bytesMax, partsMax)
        : shard.lasting.hold(argument, bytesMax, partsMax);
    // Who writes it counts its bytes. And a getter of it may have made a call on the key.
    if (held === TOO_LARGE || (request !== this.requests.next && !this.isNext(route, key)))
      return null;
    if (settings.signal?.aborted) return null;
    const call = Call.here(route, key, this.requests.next, held);
    if (settings.id !== undefined)
      call.id = new CommandId(key.encoded, settings.id, encodeHeld(held));
    call.previous = key.lastHere;
    key.lastHere = this.requests.next;
    const promise = this.context.add(call, settings);
    shard.callHere(call);
    return promise;
  }

  /** What was sent on the key before may still be on its way. */
  private isNext(route: number, key: LiveKey): boolean {
    const { requests } = this;
    if (key.openFrom === NOT_FOUND_YET) key.openFrom = this.openFrom(key.hash);
    const isAlone = requests.areSettledBelow(key.openFrom) && requests.isThrough(key.lastSent);
    return isAlone && requests.inFlight < REQUESTS_IN_FLIGHT_MAX && this.context.isFree(route, key);
  }
}
