/** Transfers with etcd's transactions, which compare the accounts' revisions. */
import type { EtcdClient, EtcdTxnReply } from "../contenders/etcd.ts";
import { accountBatches, type Bank, insufficientFunds, OPENING_BALANCE } from "./bank.ts";

/** etcd allows 128 operations in a transaction. */
const BATCH_KEYS = 100;

function read(name: string): object {
  return { request_range: { key: Buffer.from(name) } };
}

function write(name: string, balance: number): object {
  return { request_put: { key: Buffer.from(name), value: Buffer.from(String(balance)) } };
}

function accountsOf({ responses }: EtcdTxnReply) {
  return responses
    .flatMap((response) => response.response_range?.kvs ?? [])
    .map(({ key, value, mod_revision }) => ({
      balance: Number(String(value)),
      isUnchanged: { key, target: "Mod", result: "Equal", mod_revision },
    }));
}

/** One request reads both accounts. A failed commit returns them too, so a retry is one request. */
async function transfer({ kv }: EtcdClient, from: string, to: string, amount: number) {
  const reads = [read(from), read(to)];
  for (let reply = await kv.txn({ success: reads }); ;) {
    const [source, target] = accountsOf(reply);
    if (source === undefined || target === undefined || source.balance < amount) {
      throw insufficientFunds(from);
    }
    reply = await kv.txn({
      compare: [source.isUnchanged, target.isUnchanged],
      success: [write(from, source.balance - amount), write(to, target.balance + amount)],
      failure: reads,
    });
    if (reply.succeeded) return true;
  }
}

export function etcdBank(client: EtcdClient): Bank {
  return {
    async fill() {
      for (const batch of accountBatches(BATCH_KEYS)) {
        await client.kv.txn({ success: batch.map((name) => write(name, OPENING_BALANCE)) });
      }
    },
    async balances() {
      const balances: number[] = [];
      for (const batch of accountBatches(BATCH_KEYS)) {
        const reply = await client.kv.txn({ success: batch.map(read) });
        balances.push(...accountsOf(reply).map(({ balance }) => balance));
      }
      return balances;
    },
    teller: async () => (from, to, amount) => transfer(client, from, to, amount),
  };
}
