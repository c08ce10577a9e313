/** Preserves call order per key across retries and routing changes. */
import { RequestHeap } from "../../shard/commands/ordering.ts";
import { defaultRoute, type SlowRequest } from "./in-flight.ts";

/**
 * Commands per key sent to probe a leaderless shard. Without a cap, each failure would resend
 * thousands.
 */
const LANE_PROBES_MAX = 64;

interface Lane {
  /** Whether the lane's most recent reply was a no-leader refusal. */
  isLeaderless: boolean;
  readonly inFlight: RequestHeap<SlowRequest>;
  /** Only the first request may wait on a timer. The others wait for their predecessors. */
  readonly waiting: RequestHeap<SlowRequest>;
}

/**
 * A lane holds one key's waiting requests and the in-flight requests that they must not overtake.
 * Most keys have none. A lane opens when a request waits for a retry, or when routes change while
 * one is in flight. It closes when it is empty or its last requests take the default route.
 *
 * Invariants:
 * - Waiting requests leave in request number order.
 * - Two requests of a lane are sent concurrently only in the same frame and on the same route. A
 *   group preserves the order within a frame, but nothing orders two routes.
 */
export class Lanes {
  private readonly lanes = new Map<string, Lane>();

  get empty(): boolean {
    return this.lanes.size === 0;
  }

  has(name: string): boolean {
    return this.lanes.has(name);
  }

  /** Makes later requests on the same key wait for this in-flight request. */
  fence(state: SlowRequest): void {
    state.fenced = true;
    this.lane(state).inFlight.add(state.request, state);
  }

  /**
   * Fences the in-flight requests of another client, whose next request number is `end`. Calls
   * `settled` when one of them settles while others wait for it.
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
   * Queues a request. If it displaces a head that was waiting on a timer, that request is returned
   * as `second` and must now wait for its predecessor.
   */
  enter(state: SlowRequest): {
    readonly isFirst: boolean;
    readonly second: SlowRequest | undefined;
  } {
    const { inFlight, waiting } = this.lane(state);
    inFlight.delete(state.request);
    state.fenced = false;
    waiting.delete(state.request);
    const second = waiting.first;
    waiting.add(state.request, state);
    const isFirst = waiting.first === state;
    return { isFirst, second: isFirst && second?.isQueued === false ? second : undefined };
  }

  /** Records whether the request's lane currently lacks a leader. */
  setLeaderless(state: SlowRequest, isLeaderless: boolean): void {
    const lane = this.lanes.get(state.lane);
    if (lane !== undefined) lane.isLeaderless = isLeaderless;
  }

  /** Whether the request's predecessors cannot find a leader. */
  isLeaderless(state: SlowRequest): boolean {
    return this.lanes.get(state.lane)?.isLeaderless === true;
  }

  /** Removes a settled request. Returns whether its lane has other requests. */
  leave(state: SlowRequest): boolean {
    const lane = this.lanes.get(state.lane);
    if (lane === undefined) return false;
    const { inFlight, waiting } = lane;
    inFlight.delete(state.request);
    state.fenced = false;
    waiting.delete(state.request);
    if (!inFlight.isEmpty || !waiting.isEmpty) return true;
    this.lanes.delete(state.lane);
    return false;
  }

  /** Dequeues the lane's requests that can be sent now. They must share one frame. */
  next(state: SlowRequest): SlowRequest[] {
    const lane = this.lanes.get(state.lane);
    if (lane === undefined) return [];
    const { inFlight, waiting } = lane;
    const route = waiting.first?.route;
    const sent: SlowRequest[] = [];
    for (let one = waiting.first; one?.isQueued && !one.isHeld; one = waiting.first) {
      if (one.route !== route || inFlight.lowest < one.request) break;
      waiting.delete(one.request);
      if (sent.push(one) === LANE_PROBES_MAX && lane.isLeaderless) break;
    }
    // New calls take the default route and could overtake a redirected request.
    const isLast = waiting.isEmpty && inFlight.isEmpty;
    if (isLast && (sent.length === 0 || route === defaultRoute(state)))
      this.lanes.delete(state.lane);
    else for (const one of sent) this.fence(one);
    return sent;
  }

  private lane(state: SlowRequest): Lane {
    let lane = this.lanes.get(state.lane);
    if (lane === undefined) {
      lane = { isLeaderless: false, inFlight: new RequestHeap(), waiting: new RequestHeap() };
      this.lanes.set(state.lane, lane);
    }
    return lane;
  }
}
