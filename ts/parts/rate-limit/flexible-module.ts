/** The module behind `raft-kv/rate-limiter-flexible`. Members run it without the adapted package. */
import type { Keyspace, ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";

/** A key's consumed points. */
export type Consumed = readonly [
  points: number,
  /** The remaining TTL in milliseconds, or -1 for no expiry. */
  left: number,
];

type Change =
  | {
      readonly points: number;
      /** The TTL in milliseconds if this starts a new count, or 0 for no expiry. */
      readonly duration: number;
      /** Whether to replace the count instead of adding to it. */
      readonly replaces: boolean;
    }
  | "delete";

export type PointsKeyspace = Keyspace<string, Change, Consumed | null, null, Consumed>;

export const flexibleLimitModule: ValuePerKey<
  number,
  string,
  Change,
  Consumed | null,
  null,
  Consumed
> = {
  kind: "limits of rate-limiter-flexible",
  builtInVersion: 1,
  command: (before, _size, _key, change, context) => {
    if (change === "delete") return [before === undefined ? null : [before, 0], 1, undefined, 0];
    const { points, duration, replaces } = change;
    if (typeof points !== "number") {
      throw unknownRequest("command", '"delete"');
    }
    const isNew = before === undefined || replaces;
    if (isNew) context.endsAt = duration > 0 ? context.now + duration : undefined;
    const next = isNew ? points : before + points;
    return [[next, remainingTtl(context)], 1, next, 1];
  },
  query: (points, _size, _key, _arg, context) => [[points, remainingTtl(context)], 1],
};

function remainingTtl({ now, endsAt }: { now: number; endsAt?: number | undefined }): number {
  return endsAt === undefined ? -1 : endsAt - now;
}
