/** Mutation tests of the eviction simulation: it must notice if either half of the fence is gone. */
import type { SlowRequest } from "../../ts/calls/write/in-flight.ts";
import { RetryPolicy } from "../../ts/calls/write/retries.ts";
import type { EntryWriter } from "../../ts/shard/format/entry.ts";
import { EntrySessions } from "../../ts/shard/leader/write/entry-sessions.ts";
import { detects } from "./bug-seeds.ts";
import { patch } from "./patch.ts";
import { simulateEviction } from "./turnover/eviction.ts";

function beginUnfenced(
  this: EntrySessions,
  writer: EntryWriter,
  leader: number,
  now: number,
): number {
  writer.begin(leader, now, this.senders);
  return 0;
}

function restamp(real: (state: SlowRequest, current: number) => void) {
  return function badStamp(this: RetryPolicy, state: SlowRequest, current: number) {
    const { unknown } = state;
    state.unknown = false;
    real.call(this, state, current);
    state.unknown = unknown;
  };
}

const BUGS = [
  {
    name: "leaders never enable the fence",
    inject: () => patch(EntrySessions.prototype, "begin", () => beginUnfenced),
    violation: /twice/,
  },
  {
    name: "a command of unknown outcome gets a new stamp",
    inject: () => patch(RetryPolicy.prototype, "badStamp", restamp),
    violation: /twice/,
  },
];

detects(BUGS, (seed) => simulateEviction(seed));
