/** The checkout on Redis: one script, with a counter for each article's stock and jobs in a stream. */
import {
  type Command,
  connectRedis,
  type RedisClient,
  runPipeline,
  WAIT_FOR_REPLICA,
} from "../contenders/redis.ts";
import { OPENING_STOCK, type QueueName, type Shop } from "./checkouts.ts";
import type { Redis } from "./parts/part.ts";

/** As long as raft-kv remembers the ID of a transaction. */
const ID_TTL_SECONDS = 24 * 60 * 60;
/** As many as a worker of raft-kv may prefetch. */
const JOBS_PER_READ = 1000;
const GROUP = "workers";

/** The keys are the ID's result, the stock, the order and the queue. */
const CHECKOUT_SCRIPT = `local first = redis.call("GET", KEYS[1])
if first then return tonumber(first) end
local left = redis.call("DECR", KEYS[2])
if left < 0 then
  redis.call("INCR", KEYS[2])
  return redis.error_reply("sold out")
end
redis.call("SET", KEYS[3], ARGV[2])
redis.call("XADD", KEYS[4], "*", "order", ARGV[1])
redis.call("SET", KEYS[1], left, "EX", ${ID_TTL_SECONDS})
return left`;

type StreamEntry = [id: string, fields: [name: string, orderId: string]];

/** Takes jobs, and completes them durably in the round trip that asks for the next ones. */
async function consume(
  client: RedisClient,
  queue: QueueName,
  handler: (orderId: string) => void,
): Promise<never> {
  const reader = ["GROUP", GROUP, process.pid, "COUNT", JOBS_PER_READ, "BLOCK", 0];
  const read = ["xreadgroup", ...reader, "STREAMS", queue, ">"];
  for (let completions: Command[] = []; ;) {
    const replies = await runPipeline(client, [...completions, read]);
    const entries = (replies.at(-1) as [[string, StreamEntry[]]])[0][1];
    for (const [, [, orderId]] of entries) handler(orderId);
    const ids = entries.map(([id]) => id);
    completions = [["xack", queue, GROUP, ...ids], ["xdel", queue, ...ids], WAIT_FOR_REPLICA];
  }
}

export async function redisShop({ reader, write, load, address, packages }: Redis): Promise<Shop> {
  const script = await load(CHECKOUT_SCRIPT);
  const readNumber = async (...command: Command) =>
    Number((await runPipeline(reader, [command]))[0]);
  return {
    restock: (article) => write(["set", `stock:${article}`, OPENING_STOCK]),
    checkout({ id, article, text, queue }) {
      const keys = [`id:${id}`, `stock:${article}`, `order:${id}`, queue];
      return write(["evalsha", script, 4, ...keys, id, text]) as Promise<number>;
    },
    stockOf: (article) => readNumber("get", `stock:${article}`),
    textOf: (orderId) => reader.get(`order:${orderId}`),
    jobsIn: (queue) => readNumber("xlen", queue),
    async work(queue, handler) {
      const client = await connectRedis(packages, address.port, address);
      await runPipeline(client, [["xgroup", "CREATE", queue, GROUP, 0, "MKSTREAM"]]).catch(
        (error) => {
          if (!String(error).includes("BUSYGROUP")) throw error;
        },
      );
      // A failure ends the process, and with it the contender's run.
      void consume(client, queue, handler);
    },
  };
}
