/** The network round trips of a checkout, from the leader, a follower and a client. */
import { expect, it } from "vitest";
import { defineModel, openStore, type RaftKVNode } from "../../../../ts/index.ts";
import { openQueue } from "../../../../ts/parts/index.ts";
import { newClient } from "../../clients/members.ts";
import { freeAddresses } from "../support/cluster.ts";
import { coreOf } from "../support/internals.ts";
import { LockstepNetwork } from "../support/lockstep-network.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { waitForPlacement } from "../support/placement.ts";
import { sleep } from "../support/waiting.ts";

const EXPECTED = {
  command: { leader: 1, follower: 2, client: 2 },
  atomic: { leader: 1, follower: 2, client: 2 },
  callback: { leader: 1, follower: 2, client: 3 },
};

/** Calls are counted in a row, so that each also pays for what the one before has left behind. */
const CALLS = 3;
/** A slow machine or a heartbeat can only add steps, so the lowest count of these tries is right. */
const SILENCES_MS = [5, 10, 20, 40].flatMap((it) => Array<number>(3).fill(it));

const Stock = defineModel({
  initial: (_article: string) => ({ left: 1_000_000 }),
  commands: {
    take(stock, units: number) {
      if (stock.left < units) throw new Error("sold out");
      stock.left -= units;
    },
  },
  queries: { left: (stock) => stock.left },
});

async function openShop({ kv }: Pick<RaftKVNode, "kv">) {
  const stock = await kv.openKeyspace("stock", Stock);
  const orders = await openStore<string>({ kv, name: "orders" });
  const receipts = await openQueue<string>("receipts", { kv });
  const calls = {
    command: () => stock.at("lamp").take(1),
    atomic(id: string) {
      const taking = kv.atomic().command(stock, "lamp", { take: 1 });
      return orders.atomic(taking).set(id, "lamp").enqueue(receipts, id).commit({ id });
    },
    callback: (id: string) =>
      kv.transaction(
        async (tx) => {
          await tx.at(stock, "lamp").take(1);
          await orders.in(tx).set(id, "lamp");
          await tx.command(...receipts.addCommand(id));
        },
        { id },
      ),
  };
  return { stock, orders, receipts, calls };
}

/** Three members and a client, whose every connection passes through the network. */
async function startShop() {
  const network = new LockstepNetwork();
  const listens = await freeAddresses(3);
  const seeds = await Promise.all(listens.map((listen) => network.proxy(listen)));
  const nodes = await Promise.all(
    listens.map((listen, at) =>
      openNode({
        ...{ seeds, listen, advertise: seeds[at], dataDir: scratchDirectory() },
        ...{ heartbeatInterval: 1_000, electionTimeout: 5_000, durability: "buffered" },
      }),
    ),
  );
  const members = [];
  for (const node of nodes) members.push(await openShop(node));
  const client = await openShop(await newClient(seeds));
  // The first ID creates its keyspace.
  await client.calls.atomic("first");
  await waitForPlacement(nodes);
  const { sharedGroups } = await nodes[0]!.fleet.admin.status();
  expect(sharedGroups).toHaveLength(1);
  const { leader } = (await nodes[0]!.kv.shards("stock"))[0]!;
  const at = nodes.findIndex((node) => coreOf(node).nodeName === leader);
  return { network, callers: { leader: members[at]!, follower: members[(at + 1) % 3]!, client } };
}

it("a checkout takes as many round trips as a command, or one more as a client's callback", async () => {
  const { network, callers } = await startShop();
  const ids = ["first"];
  let commands = 0;
  const count = async (form: keyof typeof EXPECTED, role: keyof typeof callers) => {
    const call = () => {
      if (form === "command") commands++;
      else ids.push(`order-${ids.length}`);
      return callers[role].calls[form](ids.at(-1)!);
    };
    const calls = async () => {
      for (let left = CALLS; left > 0; left--) await call();
    };
    let lowest = Number.POSITIVE_INFINITY;
    for (const silenceMs of SILENCES_MS) {
      // This wakes the group and opens the connections.
      await call();
      await sleep(silenceMs);
      lowest = Math.min(lowest, (await network.roundTrips(calls, silenceMs)) / CALLS);
      if (lowest <= EXPECTED[form][role]) break;
    }
    return lowest;
  };
  const counted: Record<string, Record<string, number>> = {};
  for (const form of ["command", "atomic", "callback"] as const) {
    for (const role of ["leader", "follower", "client"] as const)
      counted[form] = { ...counted[form], [role]: await count(form, role) };
  }
  expect(counted).toEqual(EXPECTED);

  const { stock, orders, receipts } = callers.client;
  expect(await stock.at("lamp").left()).toBe(1_000_000 - ids.length - commands);
  expect(await orders.getMany(ids)).toEqual(ids.map(() => "lamp"));
  await expect.poll(async () => (await receipts.counts()).waiting).toBe(ids.length);
});
