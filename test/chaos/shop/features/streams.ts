/** Each count of a tally is appended by its transaction and by a hook, and a consumer follows both. */
import { setTimeout as sleep } from "node:timers/promises";
import { anyOf, type Caller, chance, EVERYWHERE, type Feature, hasCode } from "../feature.ts";
import { consumedKey, type Feed, numberOf, streamsOf, TALLIES } from "../feed.ts";

declare module "../journal.ts" {
  interface Events {
    /** A consumer got these numbers, which skip some or are out of order. */
    streamGap: { stream: string; numbers: number[] };
  }
}

/** Makes the heads fill up and be sealed. */
const PADDING = "x".repeat(1_000);
const FAILING_SHARE = 0.1;
const LEASE_MS = 2_000;
const CLOSED_POLL_MS = 100;

function feedOf({ shop }: Caller): Feed {
  if (shop.feed === undefined) throw new Error("the feed is not open");
  return shop.feed;
}

function count(caller: Caller): Promise<void> {
  const { tallies, streams } = feedOf(caller);
  const tally = anyOf(TALLIES);
  return caller.shop.kv.transaction(async (tx) => {
    const count = await tx.at(tallies, tally).add();
    await tx.command(
      ...streams.appendCommand(streamsOf(tally).direct, { count, padding: PADDING }),
    );
  });
}

async function consume(caller: Caller, signal: AbortSignal): Promise<void> {
  const { tallies, streams } = feedOf(caller);
  let isNodeClosed = false;
  await using _ = streams.consume(
    "auditor",
    async (records, { stream }) => {
      if (chance(FAILING_SHARE)) throw new Error("the receiver is down");
      const numbers = records.map(({ entry }) => numberOf(entry));
      const range = { from: numbers[0] as number, to: numbers.at(-1) as number };
      const isNext = await tallies.at(consumedKey(stream)).reach(range);
      if (!isNext || numbers.some((number, at) => number !== range.from + at))
        caller.journal.record("streamGap", { stream, numbers });
      caller.reach("consume a stream");
    },
    {
      lease: LEASE_MS,
      batchSize: 5,
      // The consumer ends with its node, as after a full disk.
      onError: (error) => (isNodeClosed ||= hasCode(error, "CLOSED", "NOT_ACTIVE")),
    },
  );
  while (!signal.aborted && !isNodeClosed) await sleep(CLOSED_POLL_MS);
}

export const streams: Feature = {
  needsThisBuild: true,
  // A hook call that is pending during a restore would append an undone change.
  stopsForRestore: true,
  actions: { "count a tally": { pauseMs: 1_000, run: count } },
  services: { "consume the feed": consume },
  milestones: { "consume a stream": EVERYWHERE },
  always: {
    *"a stream has each entry once and in order"({ feed }) {
      for (const [stream, numbers] of feed)
        if (numbers.some((number, at) => number !== at + 1)) yield `${stream}: ${numbers}`;
    },
    *"a transaction's entry is in its stream"({ tallies, feed }) {
      for (const tally of TALLIES) {
        const { length } = feed.get(streamsOf(tally).direct) ?? [];
        if (length < (tallies.get(tally) ?? 0)) yield `${tally} has only ${length} entries`;
      }
    },
    "a consumer skips no entry": (_books, journal) =>
      journal.ever("streamGap").map(({ stream, numbers }) => `${stream}: ${numbers}`),
  },
  eventually: {
    *"every count is appended and consumed"({ tallies, feed }) {
      for (const tally of TALLIES) {
        for (const stream of Object.values(streamsOf(tally))) {
          const found = [feed.get(stream)?.length ?? 0, tallies.get(consumedKey(stream)) ?? 0];
          if (found.some((it) => it !== (tallies.get(tally) ?? 0))) yield `${stream}: ${found}`;
        }
      }
    },
  },
};
