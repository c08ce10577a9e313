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
import { ByNumber } from "../leader/by-number.ts";
import { LANE_SCOUTS_MAX } from "../limits.ts";
import { homeOf, type SlowRequest } from "./slow-request.ts";

interface Lane {
  /** Was the last that was heard of its requests that no leader took one? */
  isLeaderless: boolean;
  readonly underWay: ByNumber<SlowRequest>;
  /** Only the first may wait for its time, the rest for their turn. */
  readonly waiting: ByNumber<SlowRequest>;
}

/** See the head of this file. */
export class Lanes {
  private readonly lanes = new Map<string, Lane>();

  /** Are there none? */
  get empty(): boolean {
    return this.lanes.size === 0;
  }

  /** Is there one of this name? */
  has(name: string): boolean {
    return this.lanes.has(name);
  }

  /** Makes later requests on the key of one that is under way wait for it. */
  fence(state: SlowRequest): void {
    state.fenced = true;
    this.lane(state).underWay.add(state.request, state);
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

  /**
   * Puts a request among those that wait, in a lane of its own if need be. Whether it is the first;
   * then the one behind it, if it waited for its time, has to wait for its turn: that comes back.
   */
  enter(state: SlowRequest): {
    readonly isFirst: boolean;
    readonly second: SlowRequest | undefined;
  } {
    const { underWay, waiting } = this.lane(state);
    underWay.delete(state.request);
    state.fenced = false;
    waiting.delete(state.request);
    const second = waiting.first;
    waiting.add(state.request, state);
    const isFirst = waiting.first === state;
    return { isFirst, second: isFirst && second?.behind === false ? second : undefined };
  }

  /** No leader has taken a request; or it has an answer, or one has appeared. */
  heard(state: SlowRequest, isLeaderless: boolean): void {
    const lane = this.lanes.get(state.lane);
    if (lane !== undefined) lane.isLeaderless = isLeaderless;
  }

  /** Does a request wait for its turn because those before it find no leader? */
  isLeaderless(state: SlowRequest): boolean {
    return this.lanes.get(state.lane)?.isLeaderless === true;
  }

  /** Takes a request out that is settled; whether others of its lane are left. */
  leave(state: SlowRequest): boolean {
    const lane = this.lanes.get(state.lane);
    if (lane === undefined) return false;
    const { underWay, waiting } = lane;
    underWay.delete(state.request);
    state.fenced = false;
    waiting.delete(state.request);
    if (!underWay.isEmpty || !waiting.isEmpty) return true;
    this.lanes.delete(state.lane);
    return false;
  }

  /** Takes those of a request's lane that are to be sent now; they belong into one frame. */
  next(state: SlowRequest): SlowRequest[] {
    const lane = this.lanes.get(state.lane);
    if (lane === undefined) return [];
    const { underWay, waiting } = lane;
    const route = waiting.first?.route;
    const sent: SlowRequest[] = [];
    for (let one = waiting.first; one?.behind; one = waiting.first) {
      if (one.route !== route || underWay.lowest < one.request) break;
      waiting.delete(one.request);
      if (sent.push(one) === LANE_SCOUTS_MAX && lane.isLeaderless) break;
    }
    // What is called next goes by the caller's route, and could pass one that takes another.
    const isLast = waiting.isEmpty && underWay.isEmpty;
    if (isLast && (sent.length === 0 || route === homeOf(state))) this.lanes.delete(state.lane);
    else for (const one of sent) this.fence(one);
    return sent;
  }

  private lane(state: SlowRequest): Lane {
    let lane = this.lanes.get(state.lane);
    if (lane === undefined) {
      lane = { isLeaderless: false, underWay: new ByNumber(), waiting: new ByNumber() };
      this.lanes.set(state.lane, lane);
    }
    return lane;
  }
}
