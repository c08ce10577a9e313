/** Rate limiter throughput, compared with rate-limiter-flexible. */
import { openLimiter } from "raft-kv/parts";
import { openRateLimiterClient, RateLimiterRaftKV } from "raft-kv/rate-limiter-flexible";
import { keyOf } from "../contenders/contender.ts";
import { connectRedis } from "../contenders/redis.ts";
import {
  compareWithPackage,
  type Operations,
  type RedisPackage,
} from "../contenders/redis-packages.ts";
import type { Workload } from "../suite.ts";

/** The interface shared by the compared limiters. */
interface Limiter {
  consume(key: string): Promise<unknown>;
}

/** High enough that no call is limited. */
const points = 1_000_000_000;
const duration = 3600;

function operationsOf(limiter: Limiter): Operations {
  return { consume: (turn) => limiter.consume(keyOf(turn)) };
}

const flexible: RedisPackage = {
  name: "rate-limiter-flexible",
  async connect(peers, port) {
    const { RateLimiterRedis } = peers.load("rate-limiter-flexible") as {
      RateLimiterRedis: new (options: object) => Limiter;
    };
    // No auto-pipelining, as in the package's documentation. That is faster with 1,024 clients.
    const storeClient = await connectRedis(peers, port, { enableAutoPipelining: false });
    const limiter = new RateLimiterRedis({ storeClient, points, duration });
    return { operations: operationsOf(limiter), close: () => storeClient.disconnect() };
  },
};

export const limits: Workload = {
  name: "limits",
  title: "durable rate limits on one node, vs rate-limiter-flexible on Redis",
  run: (context) =>
    compareWithPackage(context, flexible, async (kv) => {
      const limiter = await openLimiter("limits", { kv, limits: { points, per: duration * 1000 } });
      const storeClient = await openRateLimiterClient("points", { kv });
      const adapter = new RateLimiterRaftKV({ storeClient, points, duration });
      return { limiter: operationsOf(limiter), adapter: operationsOf(adapter) };
    }),
};
