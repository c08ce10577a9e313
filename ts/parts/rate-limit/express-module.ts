/** The module behind `raft-kv/express-rate-limit`. Members run it without the adapted package. */
import type { Keyspace, ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";

/** Matches `ClientRateLimitInfo` of express-rate-limit. */
interface Hits {
  totalHits: number;
  resetTime: Date | undefined;
}

type Change =
  /** Counts a request. The first one starts a window of this many milliseconds. */
  | { readonly window: number }
  /** Uncounts a request. */
  | "decrement"
  | "reset"
  /** Resets the key if it has this prefix. */
  | { readonly resetAll: string };

export type HitsKeyspace = Keyspace<string, Change, Hits | null, null, Hits>;

export const expressLimitModule: ValuePerKey<number, string, Change, Hits | null, null, Hits> = {
  kind: "limits of express-rate-limit",
  builtInVersion: 1,
  command: (before, _size, key, change, context) => {
    if (change === "reset") return [null, 1, undefined, 0];
    if (change === "decrement") return [null, 1, before && before - 1, 1];
    if ("resetAll" in change) {
      return [null, 1, key.startsWith(change.resetAll) ? undefined : before, 1];
    }
    if (typeof change.window !== "number") {
      throw unknownRequest("command", '"reset" or "decrement"');
    }
    const totalHits = (before ?? 0) + 1;
    if (before === undefined) context.endsAt = context.now + change.window;
    return [infoOf(totalHits, context.endsAt), 1, totalHits, 1];
  },
  query: (totalHits, _size, _key, _arg, { endsAt }) => [infoOf(totalHits, endsAt), 1],
};

function infoOf(totalHits: number, endsAt: number | undefined): Hits {
  return { totalHits, resetTime: endsAt === undefined ? undefined : new Date(endsAt) };
}
