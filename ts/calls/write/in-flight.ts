/** The slow path's view of in-flight commands: retry state and lookup by destination. */
import type { Outcome } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import { COMMAND_REFUSAL, ROUTE_GROUP } from "../../replica/addon/frames.ts";
import { type CallSettings, DEFAULT_CALL, totalTimeoutMs } from "../call.ts";
import {
  type CommandBuffer,
  type Outbox,
  type Requests,
  type Resolve,
  recordKey,
} from "./requests.ts";

/** Highest resend rate of commands while no leader accepts them. */
export const REFUSED_RETRIES_PER_MS = 20;

const NO_LEADER_BACKOFF = new Backoff(20);

/** Reasons for which a command is sent again. */
export const RETRYABLE: ReadonlySet<number> = new Set([
  COMMAND_REFUSAL.notLeader,
  COMMAND_REFUSAL.unknownGroup,
  COMMAND_REFUSAL.closed,
]);

/** The full state of a request that is retried, queued or delayed. */
export interface SlowRequest {
  readonly request: number;
  record: Uint8Array;
  /** The route that the caller gave; `route` is where it goes now. */
  readonly home: number;
  route: number;
  /** See `laneName`. */
  readonly lane: string;
  resolve: Resolve;
  readonly call: CallSettings;
  /** The start and the overall deadline, on the client's clock. */
  readonly since: number;
  until: number;
  /** Refusals since the last long pause. */
  refusals: number;
  lockAttempts: number;
  moves: number;
  /** Whether an earlier attempt may have been applied without a reply. */
  unknown: boolean;
  /** The end of the current attempt or delay, on the client's clock. */
  deadline: number;
  waiting: boolean;
  /** Whether it waits for predecessors on its key instead of a timer. */
  isQueued: boolean;
  /** Whether it is queued until `ManyCommands` releases it. */
  isHeld: boolean;
  /** Whether it is in flight and blocks later requests on its key. */
  fenced: boolean;
  /** The cached destination, and whether `Cancellations` has cancelled the request. */
  group: number | null;
  isCancelled: boolean;
  /** For a local request, the previous local request on its key; otherwise negative. */
  previous: number;
  /** Called when the request settles, with any outcome. */
  onSettled: (() => void) | undefined;
}

/** A slow request in its first attempt, which began at `since` by the client's clock. */
export function slowRequest(
  request: number,
  buffer: CommandBuffer,
  resolve: Resolve,
  call: CallSettings,
  since: number,
): SlowRequest {
  const route = buffer.route(request);
  return {
    request,
    record: buffer.record(request),
    home: route,
    route,
    lane: buffer.lane(request),
    resolve,
    call,
    since,
    until: since + totalTimeoutMs(call),
    refusals: 0,
    lockAttempts: 0,
    moves: 0,
    unknown: false,
    deadline: since + call.timeout,
    waiting: false,
    isQueued: false,
    isHeld: false,
    fenced: false,
    group: null,
    isCancelled: false,
    previous: buffer.previous(request),
    onSettled: undefined,
  };
}

/** Makes a request wait for its predecessors. `now` is from the client's clock. */
export function queueInLane(state: SlowRequest, now: number): void {
  state.waiting = true;
  state.isQueued = true;
  // The clock steps back when it detects a stall.
  state.deadline = Math.max(state.until, now + totalTimeoutMs(state.call));
}

/** Ends the wait of a request that is about to be sent again. */
export function startAttempt(state: SlowRequest, now: number): void {
  state.waiting = false;
  state.isQueued = false;
  state.deadline = now + state.call.timeout;
}

/**
 * The delay in milliseconds after a no-leader refusal, or `null` if the request has expired. An
 * election is usually about to finish, so retries start early and back off. `turn` is a minimum
 * that paces mass retries, which would leave a busy machine no time for the election.
 */
export function pauseAfterRefusal(state: SlowRequest, now: number, turn: number): number | null {
  const left = state.until - now;
  if (left <= 0) return null;
  const { retryInterval, timeout } = state.call;
  const soon = NO_LEADER_BACKOFF.delayMs(state.refusals++);
  const isSoon = soon < Math.min(timeout, retryInterval);
  if (!isSoon) state.refusals = 0;
  const pause = Math.max(isSoon ? soon : retryInterval, turn);
  return Math.min(pause, left);
}

/** Spreads `many` retries evenly over time and returns the delay of the `nth`. */
export function retryJitterMs(nth: number, many: number): number {
  return (2 * ((nth * Math.SQRT2) % 1) * many) / REFUSED_RETRIES_PER_MS;
}

/** Whether the request waits only for a leader. */
export function awaitsLeader({ waiting, isQueued, lockAttempts }: SlowRequest): boolean {
  return waiting && !isQueued && lockAttempts === 0;
}

/** The request's route in the absence of a redirect. */
export function defaultRoute({ home, call }: SlowRequest): number {
  return call.place?.route() ?? home;
}

/** The outcome to report if the request fails now. */
export function outcomeOf(state: SlowRequest): Outcome {
  return state.unknown ? "unknown" : "not applied";
}

/** Whether a pending routing change assigns the key to another group. */
export type Moves = (place: KeyHash) => boolean;

/**
 * Searches the unsettled requests. Most are fast: just a ring slot and bytes in the outbox. Only
 * those that match a search are promoted to a `SlowRequest`.
 */
export class InFlightRequests {
  private readonly engine: Pick<NativeEngine, "hashKey">;
  private readonly requests: Requests<SlowRequest>;
  private readonly outbox: Outbox;
  private sharedBelow = 0;

  constructor(
    engine: Pick<NativeEngine, "hashKey">,
    requests: Requests<SlowRequest>,
    outbox: Outbox,
  ) {
    this.engine = engine;
    this.requests = requests;
    this.outbox = outbox;
  }

  /** Returns an unsettled request's state, promoting it if necessary. */
  promote(request: number): SlowRequest | undefined {
    const known = this.requests.slow.get(request);
    if (known !== undefined) return known;
    const buffer = this.outbox.find(request);
    if (buffer === undefined) return undefined;
    const resolve = this.requests.take(request);
    if (resolve === undefined) return undefined;
    const state = slowRequest(request, buffer, resolve, buffer.settingsOf(request), buffer.sentAt);
    this.requests.slow.set(request, state);
    return state;
  }

  /** Promotes requests with custom settings once their timeouts need checking. */
  promoteDue(now: number): void {
    for (const buffer of this.outbox.sent) {
      if (buffer.sentAt + buffer.checkAfterMs > now) continue;
      buffer.checkAfterMs = Number.POSITIVE_INFINITY;
      for (let request = buffer.first; request <= buffer.last; request++) {
        if (buffer.settingsOf(request) !== DEFAULT_CALL) this.promote(request);
      }
    }
  }

  /** Whether a fast request may have been sent at or before the given time. */
  hasSentBefore(moment: number): boolean {
    const [oldest] = this.outbox.sent;
    return oldest !== undefined && oldest.sentAt <= moment;
  }

  /** Promotes and returns the fast requests sent at or before the given time. */
  sentBefore(moment: number): SlowRequest[] {
    const sent: SlowRequest[] = [];
    for (const buffer of this.outbox.sent) {
      if (buffer.sentAt > moment) break;
      for (let request = buffer.first; request <= buffer.last; request++) {
        const state = this.requests.has(request) ? this.promote(request) : undefined;
        if (state !== undefined) sent.push(state);
      }
    }
    return sent;
  }

  /** Promotes and returns all requests. */
  all(): SlowRequest[] {
    return this.matching(
      () => true,
      () => true,
    );
  }

  /** The group to which a request is currently routed. */
  destination(state: SlowRequest): number | null {
    return this.groupOf(state.route, recordKey(state.record));
  }

  /** Like `destination`, but cached on first use. */
  firstDestination(state: SlowRequest): number | null {
    state.group ??= this.destination(state);
    return state.group;
  }

  /** The requests that a group may have received. Fenced ones may have used an old route. */
  sentTo(group: number): SlowRequest[] {
    return this.matching(
      (state) => state.fenced || this.destination(state) === group,
      (buffer, request) => this.groupOf(buffer.route(request), buffer.key(request)) === group,
    );
  }

  /** A keyspace's requests whose keys are moving. */
  moving(route: number, moves: Moves): SlowRequest[] {
    const isMoving = (key: Uint8Array): boolean => {
      const place = this.engine.hashKey(route, key);
      return place === null || moves(place);
    };
    return this.matching(
      ({ home, record }) => home === route && isMoving(recordKey(record)),
      (buffer, request) => buffer.route(request) === route && isMoving(buffer.key(request)),
    );
  }

  /** The in-flight requests that share a key. Empty if the last search covered this request. */
  sharingKeys({ request }: SlowRequest): SlowRequest[] {
    if (request < this.sharedBelow) return [];
    this.sharedBelow = this.outbox.current?.first ?? this.requests.next;
    const [known, shared] = [new Set<string>(), new Set<string>()];
    this.inLanes((lane) => {
      (known.has(lane) ? shared : known).add(lane);
      return false;
    });
    if (shared.size === 0) return [];
    return this.inLanes((lane) => shared.has(lane)).filter(({ waiting }) => !waiting);
  }

  /** The requests in these lanes, which belong to these routes. */
  onKeys(routes: ReadonlySet<number>, lanes: ReadonlySet<string>): SlowRequest[] {
    return this.matching(
      ({ lane }) => lanes.has(lane),
      (buffer, request) => routes.has(buffer.route(request)) && lanes.has(buffer.lane(request)),
    );
  }

  private inLanes(isMeant: (lane: string) => boolean): SlowRequest[] {
    return this.matching(
      ({ lane }) => isMeant(lane),
      (buffer, request) => isMeant(buffer.lane(request)),
    );
  }

  /** Tests each request once, in its current form, and promotes the matches. */
  private matching(
    ofSlow: (state: SlowRequest) => boolean,
    ofFast: (buffer: CommandBuffer, request: number) => boolean,
  ): SlowRequest[] {
    const meant = [...this.requests.slow.values()].filter(ofSlow);
    for (const buffer of this.outbox.sent) {
      for (let request = buffer.first; request <= buffer.last; request++) {
        if (this.requests.has(request) && ofFast(buffer, request))
          meant.push(this.promote(request) as SlowRequest);
      }
    }
    return meant;
  }

  /** The destination according to the current routing table. */
  private groupOf(route: number, key: Uint8Array): number | null {
    if ((route & ROUTE_GROUP) !== 0) return (route & ~ROUTE_GROUP) >>> 0;
    return this.engine.hashKey(route, key)?.group ?? null;
  }
}
