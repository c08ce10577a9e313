/** The keyspaces of the `streams` workload, which every member opens. */
import { defineModel, openStore, type RaftKVFunctions } from "raft-kv";
import { openQueue, openStreams } from "raft-kv/parts";

const Stock = defineModel({
  initial: (_article: number) => ({ sold: 0 }),
  commands: { take: (stock) => ++stock.sold },
});

export async function openStreamsShop(kv: RaftKVFunctions) {
  return {
    events: await openStreams<string>("events", { kv }),
    backlog: await openStreams<string>("backlog", { kv }),
    sales: await openStreams<string>("sales", { kv }),
    stock: await kv.openKeyspace("stock", Stock),
    orders: await openStore<string>({ kv, name: "orders" }),
    queue: await openQueue<string>("jobs", { kv }),
  };
}
