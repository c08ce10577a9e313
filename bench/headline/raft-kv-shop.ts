/** The checkout on raft-kv: stock in a model, orders in a store, and jobs in a queue. */
import { defineModel, openStore, type RaftKVFunctions } from "raft-kv";
import { openQueue } from "raft-kv/parts";
import { OPENING_STOCK, type Order, type Shop } from "./checkouts.ts";

const WORKER_CONCURRENCY = 32;

export const SHOP_KEYSPACES = ["stock", "orders", "receipts", "backlog"] as const;

const Stock = defineModel({
  initial: (_article: string) => ({ left: 0 }),
  commands: {
    restock(stock, units: number) {
      stock.left = units;
    },
    take(stock, units: number) {
      if (stock.left < units) throw new Error("sold out");
      stock.left -= units;
      return stock.left;
    },
  },
  queries: { left: (stock) => stock.left },
});

export function openStock(kv: RaftKVFunctions) {
  return kv.openKeyspace("stock", Stock);
}

export async function raftKvShop(kv: RaftKVFunctions): Promise<Shop> {
  const stock = await openStock(kv);
  const orders = await openStore({ kv, name: "orders" });
  const queues = {
    receipts: await openQueue<string>("receipts", { kv }),
    backlog: await openQueue<string>("backlog", { kv }),
  };
  const atomic = async ({ id, article, text, queue }: Order) => {
    const taking = kv.atomic().command(stock, article, { take: 1 });
    const outcome = await orders
      .atomic(taking)
      .set(id, text)
      .enqueue(queues[queue], id)
      .commit({ id });
    if (!outcome.ok) throw new Error(`${id} was refused`);
    return Number(outcome.results[0]);
  };
  const callback = ({ id, article, text, queue }: Order) =>
    kv.transaction(
      async (tx) => {
        const left = await tx.at(stock, article).take(1);
        await orders.in(tx).set(id, text);
        await tx.command(...queues[queue].addCommand(id));
        return left;
      },
      { id },
    );
  return {
    restock: (article) => stock.at(article).restock(OPENING_STOCK),
    checkout: (order, form) => (form === "atomic" ? atomic(order) : callback(order)),
    stockOf: (article) => stock.at(article).left(),
    textOf: (orderId) => orders.get(orderId),
    jobsIn: async (queue) => (await queues[queue].counts()).waiting,
    async work(queue, handler) {
      queues[queue].work(({ data }) => handler(data), { concurrency: WORKER_CONCURRENCY });
    },
  };
}
