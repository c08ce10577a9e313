/** The module of the leaderboards. */
import type { ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";
import { insert, listRanks, type Place, type Ranking, rankOf, remove, scoreOf } from "./ranking.ts";

export type Change =
  | { readonly member: string; readonly score: number; readonly adds: boolean }
  | { readonly remove: string }
  | "clear";

/** Selects the top members, or a member with `count` neighbours on each side. */
export type BoardQuery =
  { readonly top: number } | { readonly around: string; readonly count: number };

export const leaderboardsModule: ValuePerKey<Ranking, string, Change, number, BoardQuery, Place[]> =
  {
    kind: "leaderboards",
    builtInVersion: 1,
    command: (before, _size, _board, change, context) => {
      if (change === "clear") return [0, 1, undefined, 0];
      const ranking = before ?? { top: null, entries: new Map() };
      let result: number;
      if ("remove" in change) {
        result = Number(remove(ranking, change.remove));
      } else {
        const { member, score, adds } = change;
        if (typeof member !== "string") {
          throw unknownRequest(
            "command",
            '"clear", {"remove":"ada"} or {"member":"ada","score":1}',
          );
        }
        const former = scoreOf(ranking, member);
        result = adds ? (former ?? 0) + score : score;
        if (!Number.isFinite(result)) throw new Error(`the score of ${member} would be ${result}`);
        if (result !== former) {
          remove(ranking, member);
          insert(ranking, member, result, Math.floor(context.random() * 2 ** 32));
        }
      }
      const { size } = ranking.entries;
      return [result, 1, size === 0 ? undefined : ranking, size];
    },
    query: (ranking, _size, _board, query) => {
      if ("top" in query) return [listRanks(ranking, 1, query.top), 1];
      const { around, count } = query;
      if (typeof around !== "string" || typeof count !== "number") {
        throw unknownRequest("query", '{"top":10} or {"around":"ada","count":5}');
      }
      const rank = rankOf(ranking, around);
      return [rank === null ? [] : listRanks(ranking, rank - count, rank + count), 1];
    },
  };
