/**
 * Call order on one key: those of this node's requests on it that wait, and those under way that
 * they may not overtake. Nearly all keys have no lane. One begins when a request waits to be sent
 * again, or when routes change while one is under way, and ends once nothing of it is left, or the
 * last of it goes by the route that later ones take.
 *
 * Invariants:
 * - requests that wait leave in the order of their numbers;
 * - one is sent while an earlier one of its lane is under way only if both are in one frame and go
 *   by the same route: a group keeps the order of a frame, and nothing keeps that of two routes.
 */
import { LANE_SCOUTS_MAX } from "../limits.ts";
import { holdKey, homeOf, type SlowRequest } from "./slow-request.ts";

interface Lane {
  /** Was the last that was heard of its requests that no leader took one? */
  isLeaderless: boolean;
  readonly underWay: Set<SlowRequest>;
  /** In the order of their numbers. Only the first may wait for its time, the rest for their turn. */
  readonly waiting: SlowRequest[];
}

/** See the head of this file. */
export class Lanes {
  private readonly lanes = new Map<string, Lane>();

  /** Are there none? */
  get empty(): boolean {
    return this.lanes.size === 0;
  }

  /** Makes later requests on the key of one that is under way wait for it. */
  fence(state: SlowRequest): void {
    state.fenced = true;
    this.lane(state).underWay.add(state);
  }

  /**
   * Makes later requests wait for those that another client has under way, whose next number would be
   * `end`; `settled` hears of each behind which others wait.
   */
  follow(
    others: readonly SlowRequest[],
    end: number,
    settled: (before: SlowRequest) => void,
  ): void {
    for (const state of others) {
      const before = { ...state, request: state.request - end };
      this.fence(before);
      state.onSettled = () => {
        if (this.leave(before)) settled(before);
      };
    }
  }

  /** Puts a request, under way or new, among those that wait; false when its key has no lane. */
  join(state: SlowRequest): boolean {
    if (!this.lanes.has(holdKey(state))) return false;
    this.enter(state);
    return true;
  }

  /**
   * Puts a request among those that wait, in a lane of its own if need be. Whether it is the first;
   * then the one behind it, if it waited for its time, has to wait for its turn: that comes back.
   */
  enter(state: SlowRequest): {
    readonly isFirst: boolean;
    readonly second: SlowRequest | undefined;
  } {
    const { underWay, waiting } = this.lane(state);
    underWay.delete(state);
    state.fenced = false;
    const at = placeOf(state, waiting);
    // Once, or it would be sent again after it was settled, under a number that is given up.
    if (waiting[at] !== state) waiting.splice(at, 0, state);
    const [, second] = waiting;
    const isFirst = at === 0;
    return { isFirst, second: isFirst && second?.behind === false ? second : undefined };
  }

  /** No leader has taken a request; or one has answered it, or has appeared. */
  heard(state: SlowRequest, isLeaderless: boolean): void {
    const lane = this.empty ? undefined : this.lanes.get(holdKey(state));
    if (lane !== undefined) lane.isLeaderless = isLeaderless;
  }

  /** Does a request wait for its turn because those before it find no leader? */
  isLeaderless(state: SlowRequest): boolean {
    return this.lanes.get(holdKey(state))?.isLeaderless === true;
  }

  /** Takes a request out that is settled; whether others of its lane are left. */
  leave(state: SlowRequest): boolean {
    const key = holdKey(state);
    const lane = this.lanes.get(key);
    if (lane === undefined) return false;
    const { underWay, waiting } = lane;
    underWay.delete(state);
    state.fenced = false;
    const at = placeOf(state, waiting);
    if (waiting[at] === state) waiting.splice(at, 1);
    if (underWay.size > 0 || waiting.length > 0) return true;
    this.lanes.delete(key);
    return false;
  }

  /** Takes those of a request's lane that are to be sent now; they belong into one frame. */
  next(state: SlowRequest): SlowRequest[] {
    const key = holdKey(state);
    const lane = this.lanes.get(key);
    if (lane === undefined) return [];
    const { underWay, waiting } = lane;
    const route = waiting[0]?.route;
    let count = 0;
    for (const one of waiting) {
      if (!one.behind || one.route !== route || isAnyBefore(one, underWay)) break;
      if (++count === LANE_SCOUTS_MAX && lane.isLeaderless) break;
    }
    const sent = waiting.splice(0, count);
    // What is called next goes by the caller's route, and could pass one that takes another.
    const isLast = waiting.length === 0 && underWay.size === 0;
    if (isLast && (count === 0 || route === homeOf(state))) this.lanes.delete(key);
    else for (const one of sent) this.fence(one);
    return sent;
  }

  private lane(state: SlowRequest): Lane {
    const key = holdKey(state);
    let lane = this.lanes.get(key);
    if (lane === undefined) {
      lane = { isLeaderless: false, underWay: new Set(), waiting: [] };
      this.lanes.set(key, lane);
    }
    return lane;
  }
}

/** Where a request stands, or would stand, among some in the order of their numbers. */
function placeOf({ request }: SlowRequest, ordered: readonly SlowRequest[]): number {
  let low = 0;
  let high = ordered.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((ordered[middle] as SlowRequest).request < request) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Is any of some requests an earlier one? Where one waits for many, the first that is asked is. */
function isAnyBefore({ request }: SlowRequest, some: ReadonlySet<SlowRequest>): boolean {
  for (const other of some) if (other.request < request) return true;
  return false;
}
