/** The tallies, and the streams that report their counts. */
import { defineModel, type RaftKVFunctions } from "raft-kv";
// 0.5.0 has no `openStreams`, and would fail on a named import.
import * as parts from "raft-kv/parts";

export const TALLIES = ["door", "phone"];

const Tally = defineModel({
  initial: (_name: string) => ({ count: 0 }),
  commands: {
    add: (tally) => ++tally.count,
    /** Notes a consumer's progress. Returns `false` if it has skipped a number. */
    reach(tally, { from, to }: { from: number; to: number }) {
      const isNext = from <= tally.count + 1;
      tally.count = Math.max(tally.count, to);
      return isNext;
    },
  },
  queries: { count: (tally) => tally.count },
});

type FeedEntry = parts.KeyChange<string, { count: number }> | { count: number; padding: string };

export type Feed = Awaited<ReturnType<typeof openFeed>>;

/** The streams to which a tally's transactions and the hook append. */
export function streamsOf(tally: string): { direct: string; hooked: string } {
  return { direct: `direct ${tally}`, hooked: `hooked ${tally}` };
}

/** The tally of the entries that have been consumed from a stream. */
export function consumedKey(stream: string): string {
  return `consumed ${stream}`;
}

export function numberOf(entry: FeedEntry): number {
  return "count" in entry ? entry.count : (entry.after?.count ?? 0);
}

export async function openFeed(kv: RaftKVFunctions, isMember: boolean) {
  const streams = await parts.openStreams<FeedEntry>("feed", { kv });
  const hook = streams.hook<string, { count: number }>((key) =>
    TALLIES.includes(key) ? streamsOf(key).hooked : null,
  );
  const tallies = await kv.openKeyspace("tallies", Tally, {
    ordered: true,
    ...(isMember && { hook }),
  });
  return { streams, tallies };
}

/** The numbers in each stream. */
export async function readFeed(feed: Feed | undefined): Promise<Map<string, number[]>> {
  const names = feed ? TALLIES.flatMap((tally) => Object.values(streamsOf(tally))) : [];
  const read = async (name: string) =>
    [
      name,
      await Array.fromAsync(feed!.streams.read(name), ({ entry }) => numberOf(entry)),
    ] as const;
  return new Map(await Promise.all(names.map(read)));
}
