/** The module behind `raft-kv/nestjs-throttler`. Members run it without the adapted package. */
import type { Keyspace, ValuePerKey } from "../../node/core-api.ts";
import { unknownRequest } from "../unknown-request.ts";

/** Matches the storage record of `@nestjs/throttler`. Times are in seconds. */
interface ThrottleStatus {
  totalHits: number;
  timeToExpire: number;
  isBlocked: boolean;
  timeToBlockExpire: number;
}

/** The limits that apply to a request. Durations are in milliseconds. */
interface Request {
  readonly ttl: number;
  readonly limit: number;
  /** 0 blocks until the window ends. */
  readonly blockDuration: number;
}

export type RequestsKeyspace = Keyspace<string, Request, ThrottleStatus, null, number>;

/** Added to the count to flag a timed block, which a higher limit must not lift. */
const BLOCKED = 0.5;

/** Stores a request count, which is frozen while the key is blocked and expires with the block. */
export const throttlerModule: ValuePerKey<number, string, Request, ThrottleStatus, null, number> = {
  kind: "limits of @nestjs/throttler",
  builtInVersion: 1,
  command: (before, _size, _key, { ttl, limit, blockDuration }, context) => {
    if (typeof ttl !== "number") {
      throw unknownRequest("command");
    }
    const { now } = context;
    if (before === undefined) context.endsAt = now + ttl;
    const hits = Math.floor(before ?? 0);
    const wasTimed = before === hits + BLOCKED;
    const wasBlocked = wasTimed || (blockDuration === 0 && hits > limit);
    const totalHits = wasBlocked ? hits : hits + 1;
    const isBlocked = wasBlocked || totalHits > limit;
    const isTimed = wasTimed || (isBlocked && blockDuration > 0);
    if (isTimed && !wasTimed) context.endsAt = now + blockDuration;
    const timeToExpire = Math.ceil(((context.endsAt ?? now) - now) / 1000);
    const timeToBlockExpire = isBlocked ? timeToExpire : 0;
    const status = { totalHits, timeToExpire, isBlocked, timeToBlockExpire };
    return [status, 1, isTimed ? totalHits + BLOCKED : totalHits, 1];
  },
  query: (value) => [Math.floor(value), 1],
};
