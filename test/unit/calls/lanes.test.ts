/** Ordering of retried requests on one key. */
import { expect, test } from "vitest";
import { DEFAULT_CALL } from "../../../ts/calls/call.ts";
import { queueInLane, type SlowRequest, slowRequest } from "../../../ts/calls/write/in-flight.ts";
import { Lanes } from "../../../ts/calls/write/lanes.ts";
import { CommandBuffer, NO_KEY } from "../../../ts/calls/write/requests.ts";

const HOME = 1;
const ELSEWHERE = 2;

function request(number: number, key: unknown = "k", home = HOME): SlowRequest {
  const chunk = new CommandBuffer();
  chunk.reset(number, 0);
  chunk.add(home, key, null);
  return slowRequest(number, chunk, () => undefined, DEFAULT_CALL, 0);
}

/** Queues a request in its lane. */
function enqueue(lanes: Lanes, state: SlowRequest): SlowRequest {
  lanes.enter(state);
  queueInLane(state, 0);
  return state;
}

const numbers = (states: readonly SlowRequest[]) => states.map((state) => state.request);

test("queued requests leave in request order, and the empty lane is removed", () => {
  const lanes = new Lanes();
  expect(lanes.has(request(4).lane)).toBe(false);
  for (const number of [9, 2, 5]) enqueue(lanes, request(number));
  expect(lanes.has(request(6, "other").lane)).toBe(false);
  expect(numbers(lanes.next(request(2)))).toEqual([2, 5, 9]);
  expect(lanes.empty).toBe(true);
});

test("requests share a lane only where route and key are equal", () => {
  const keys = [
    1,
    1n,
    "1",
    [1],
    ["1"],
    Uint8Array.of(1),
    true,
    "true",
    "",
    "\0",
    "undefined",
    NO_KEY,
  ];
  const names = () => [1, 11].flatMap((home) => keys.map((key) => request(1, key, home).lane));
  expect(new Set([...names(), ...names()]).size).toBe(2 * keys.length);
});

test("a request that is queued twice leaves once", () => {
  const lanes = new Lanes();
  const first = enqueue(lanes, request(1));
  enqueue(lanes, first);
  expect(numbers(lanes.next(first))).toEqual([1]);
  expect(lanes.empty).toBe(true);
});

test("a request in backoff blocks later requests", () => {
  const lanes = new Lanes();
  const first = request(1);
  expect(lanes.enter(first)).toEqual({ isFirst: true, second: undefined });
  enqueue(lanes, request(2));
  expect(lanes.next(first)).toEqual([]);
  queueInLane(first, 0);
  expect(numbers(lanes.next(first))).toEqual([1, 2]);
});

test("an earlier request displaces the head of the lane", () => {
  const lanes = new Lanes();
  const later = request(5);
  lanes.enter(later);
  expect(lanes.enter(request(3))).toEqual({ isFirst: true, second: later });
});

test("an in-flight request blocks later requests but not earlier ones", () => {
  const lanes = new Lanes();
  const [one, two, three] = [request(1), request(2), request(3)];
  lanes.fence(two);
  enqueue(lanes, three);
  enqueue(lanes, one);
  expect(numbers(lanes.next(one))).toEqual([1]);
  expect(lanes.leave(two)).toBe(true);
  // Request 1 was sent while the lane existed, so later requests wait for it too.
  expect(lanes.next(one)).toEqual([]);
  expect(lanes.leave(one)).toBe(true);
  expect(numbers(lanes.next(three))).toEqual([3]);
  expect(lanes.empty).toBe(true);
});

test("a request on another route waits until earlier requests complete", () => {
  const lanes = new Lanes();
  const states = [1, 2, 3, 4].map((number) => enqueue(lanes, request(number)));
  const [one, two, three] = states as [SlowRequest, SlowRequest, SlowRequest];
  three.route = ELSEWHERE;
  expect(numbers(lanes.next(one))).toEqual([1, 2]);
  expect(lanes.has(request(5).lane)).toBe(true);
  lanes.enter(request(5));
  lanes.leave(two);
  expect(lanes.next(two)).toEqual([]);
  lanes.leave(one);
  expect(numbers(lanes.next(one))).toEqual([3]);
});
