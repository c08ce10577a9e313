/** Transfers with `WATCH` and `MULTI` on a replicated Redis. */
import type { PackageLoader } from "../contenders/peers.ts";
import {
  connectRedis,
  type RedisClient,
  runPipeline,
  WAIT_FOR_REPLICA,
} from "../contenders/redis.ts";
import { ACCOUNT_NAMES, type Bank, insufficientFunds, OPENING_BALANCE } from "./bank.ts";

/** An attempt takes two round trips. A conflict is retried at once. */
async function transfer(client: RedisClient, from: string, to: string, amount: number) {
  for (;;) {
    const [, values] = await runPipeline(client, [
      ["watch", from, to],
      ["mget", from, to],
    ]);
    const [source = 0, target = 0] = (values as string[]).map(Number);
    if (source < amount) throw insufficientFunds(from);
    const [, , committed, replicas] = await runPipeline(client, [
      ["multi"],
      ["mset", from, source - amount, to, target + amount],
      ["exec"],
      WAIT_FOR_REPLICA,
    ]);
    if (!(Number(replicas) >= 1)) throw new Error("no replica acknowledged");
    if (committed !== null) return true;
  }
}

/** `WATCH` applies to a connection, so each caller has its own. */
export async function redisBank(
  packages: PackageLoader,
  host: string,
  port: number,
): Promise<Bank> {
  const connect = () => connectRedis(packages, port, { host, enableAutoPipelining: false });
  const control = await connect();
  const clients: RedisClient[] = [];
  return {
    async fill() {
      const pairs = ACCOUNT_NAMES.flatMap((name) => [name, OPENING_BALANCE]);
      await runPipeline(control, [["mset", ...pairs], WAIT_FOR_REPLICA]);
    },
    async balances() {
      const [values] = await runPipeline(control, [["mget", ...ACCOUNT_NAMES]]);
      return (values as string[]).map(Number);
    },
    async teller(_method, caller) {
      const client = clients[caller] ?? (await connect());
      clients[caller] = client;
      return (from, to, amount) => transfer(client, from, to, amount);
    },
  };
}
