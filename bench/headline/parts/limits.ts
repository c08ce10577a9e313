/** Consumes a point of a rate limit with a fixed window. Redis runs a script. */
import type { RaftKVFunctions } from "raft-kv";
import { openLimiter } from "raft-kv/parts";
import { type Part, type PartUser, type Redis, TTL_MS, verify } from "./part.ts";

/** High enough that no request is rejected. */
const POINTS = 1_000_000_000;

const CONSUME_SCRIPT = `local used = redis.call("INCR", KEYS[1])
if used == 1 then redis.call("PEXPIRE", KEYS[1], ARGV[1]) end
return used`;

export async function raftKvLimiter(kv: RaftKVFunctions, name: string): Promise<PartUser> {
  const limiter = await openLimiter(name, { kv, limits: { points: POINTS, per: TTL_MS } });
  const operate = async (user: string) => {
    const result = await limiter.consume(user);
    verify(result.allowed && result.remaining < POINTS, user, result);
  };
  return { fill: operate, operate };
}

export async function redisLimiter({ write, load }: Redis, name: string): Promise<PartUser> {
  const script = await load(CONSUME_SCRIPT);
  const operate = async (user: string) => {
    const used = await write(["evalsha", script, 1, `${name}:${user}`, TTL_MS]);
    verify(Number(used) >= 1, user, used);
  };
  return { fill: operate, operate };
}

export const limits: Part = { onRaftKv: raftKvLimiter, onRedis: redisLimiter };
