/** Mutation tests of the eviction simulation: it must notice if either half of the fence is gone. */
import { expect, onTestFinished, test } from "vitest";
import type { SlowRequest } from "../../ts/calls/write/in-flight.ts";
import { RetryPolicy } from "../../ts/calls/write/retries.ts";
import type { EntryWriter } from "../../ts/shard/format/entry.ts";
import { EntrySessions } from "../../ts/shard/leader/write/entry-sessions.ts";
import { patch } from "./patch.ts";
import { simulateEviction } from "./turnover/eviction.ts";

const SEEDS = [1, 2, 3, 4];
const APPLIED_TWICE = /twice/;

async function simulateSeeds(): Promise<void> {
  for (const seed of SEEDS) await simulateEviction(seed);
}

test("the simulation detects that leaders never enable the fence", async () => {
  function begin(this: EntrySessions, writer: EntryWriter, leader: number, now: number): number {
    writer.begin(leader, now, this.senders);
    return 0;
  }
  onTestFinished(patch(EntrySessions.prototype, "begin", () => begin));
  await expect(simulateSeeds()).rejects.toThrow(APPLIED_TWICE);
});

test("the simulation detects that a command of unknown outcome gets a new stamp", async () => {
  const restamp = (real: (state: SlowRequest, current: number) => void) =>
    function (this: RetryPolicy, state: SlowRequest, current: number) {
      const { unknown } = state;
      state.unknown = false;
      real.call(this, state, current);
      state.unknown = unknown;
    };
  onTestFinished(patch(RetryPolicy.prototype, "badStamp", restamp));
  await expect(simulateSeeds()).rejects.toThrow(APPLIED_TWICE);
});
