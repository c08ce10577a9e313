/** Streams on three processes: appends and a consumer's catch-up vs Redis, and an append vs a job. */
import { join } from "node:path";
import type { RaftKVFunctions } from "raft-kv";
import type { Streams } from "raft-kv/parts";
import { type Member, stableLeader, startNodes } from "../contenders/cluster.ts";
import { valuesOf } from "../contenders/contender.ts";
import { connectRedis, replicatedWriter, startReplicatedRedis } from "../contenders/redis.ts";
import type { OtherCpu } from "../loop.ts";
import { openStreamsShop } from "../streams-shop.ts";
import {
  type Case,
  type Context,
  type Measure,
  type Runner,
  runCase,
  type Workload,
} from "../suite.ts";

const CALLERS = 96;
const BYTES = 100;
const STREAM_COUNTS = [1, 1_000];
const FILL_BATCH = 10_000;
const CATCH_UP_ROUNDS_MAX = 3;
const ARTICLES = 10_000;
/** A round must span many seals. */
const SECONDS_FACTOR = 5;

type Append = (stream: string, text: string) => Promise<unknown>;

/** A store that can append. */
interface Appender extends Omit<Runner, "operation"> {
  readonly append: Append;
}

async function startRedis({ directory, peers }: Context, cleanup: AsyncDisposableStack) {
  const { servers, port } = await startReplicatedRedis(directory);
  cleanup.defer(async () => void (await Promise.all(servers.map((server) => server.stop()))));
  const client = cleanup.adopt(await connectRedis(peers, port), (it) => it.disconnect());
  const write = await replicatedWriter(client);
  return {
    name: "Redis XADD, WAIT 1",
    role: "peer",
    append: (stream, text) => write(["xadd", stream, "*", "text", text]),
    otherCpu: async () => servers.reduce((sum, server) => sum + server.cpu(), 0),
  } satisfies Appender;
}

async function compareAppends(context: Context, appenders: readonly Appender[]): Promise<Case[]> {
  const text = valuesOf(BYTES);
  const cases: Case[] = [];
  for (const count of STREAM_COUNTS) {
    const names = Array.from({ length: count }, (_, at) => `${count}-${at}`);
    const runners = appenders.map(({ append, ...runner }) => ({
      ...runner,
      operation: (turn: number) => append(names[(turn * 7919) % count] as string, text()),
    }));
    const what = `append to ${count === 1 ? "one stream" : `${count} streams`}`;
    cases.push(await runCase(context, { what, clients: CALLERS, bytes: BYTES }, runners));
  }
  return cases;
}

/** Returns the entries per second of new consumers, until they have stored their last positions. */
async function catchUpRates({ extent }: Context, streams: Streams<string>): Promise<number[]> {
  const text = valuesOf(BYTES);
  for (let left = extent.manyKeys; left > 0; left -= FILL_BATCH) {
    const length = Math.min(left, FILL_BATCH);
    await Promise.all(Array.from({ length }, () => streams.append("backlog", text())));
  }
  const rates: number[] = [];
  for (let round = 0; round < Math.min(extent.rounds, CATCH_UP_ROUNDS_MAX); round++) {
    let left = extent.manyKeys;
    const start = performance.now();
    const caughtUp = Promise.withResolvers<void>();
    const consumer = streams.consume(`round ${round}`, (records) => {
      left -= records.length;
      if (left <= 0) caughtUp.resolve();
    });
    await caughtUp.promise;
    await consumer.close();
    if (left !== 0) throw new Error(`the consumer got ${-left} entries too many`);
    rates.push((extent.manyKeys * 1000) / (performance.now() - start));
  }
  return rates;
}

/** The headline's checkout, with either an append or a job. */
async function compareCheckouts(
  context: Context,
  kv: RaftKVFunctions,
  otherCpu: OtherCpu,
): Promise<Case[]> {
  const { stock, orders, sales: streams, queue } = await openStreamsShop(kv);
  const text = valuesOf(BYTES);
  let serial = 0;
  const steps = {
    "with an append": (id: string) => streams.appendCommand("shop", id),
    "with a job": (id: string) => queue.addCommand(id),
  };
  type Step = ReturnType<typeof queue.addCommand>;
  const forms = {
    "`atomic`": (id: string, article: number, step: Step) =>
      orders
        .atomic(
          kv
            .atomic()
            .command(stock, article, "take")
            .command(...step),
        )
        .set(id, text())
        .commit({ id }),
    "a callback": (id: string, article: number, step: Step) =>
      kv.transaction(
        async (tx) => {
          await tx.at(stock, article).take();
          await orders.in(tx).set(id, text());
          await tx.command(...step);
        },
        { id },
      ),
  };
  const cases: Case[] = [];
  for (const [form, checkOut] of Object.entries(forms)) {
    const runners = Object.entries(steps).map(([name, step]): Runner => {
      const operation = () => {
        const id = `order-${serial++}`;
        return checkOut(id, (serial * 7919) % ARTICLES, step(id) as Step);
      };
      return { name, role: "raft-kv", operation, otherCpu };
    });
    const what = { what: `checkout with ${form}`, clients: CALLERS, bytes: BYTES };
    cases.push(await runCase(context, what, runners));
  }
  return cases;
}

function cpuOf(members: readonly Member[]): OtherCpu {
  return async () => {
    const all = await Promise.all(members.map((member) => member.request({ call: "cpu" })));
    return all.reduce((sum, used) => sum + Number(used), 0);
  };
}

export const streams: Workload = {
  name: "streams",
  title: "durable streams on three processes, vs XADD on three Redis servers",
  async run(given) {
    const seconds = SECONDS_FACTOR * given.extent.seconds;
    const context = { ...given, extent: { ...given.extent, seconds } };
    await using cleanup = new AsyncDisposableStack();
    const { node, members, close } = await startNodes(join(context.directory, "three"));
    cleanup.defer(close);
    const { kv } = node;
    const otherCpu = cpuOf(members);
    const { events, backlog } = await openStreamsShop(kv);
    await Promise.all(members.map((member) => member.request({ call: "openStreams" })));
    const isLeader = (await stableLeader(node, "events")) === (await node.fleet.nodeName());
    const name = `raft-kv, ${isLeader ? "at the leader" : "led elsewhere"}`;
    const append: Append = (stream, text) => events.append(stream, text);
    const peers = context.peers.found.includes("redis") ? [await startRedis(context, cleanup)] : [];
    const cases = await compareAppends(context, [
      { name, role: "raft-kv", append, otherCpu },
      ...peers,
    ]);
    const values = await catchUpRates(context, backlog);
    const xadd = cases[0]?.entries[1]?.summary.perSecond;
    const what = `a consumer catching up on ${context.extent.manyKeys} entries`;
    const catchUp: Measure = {
      what,
      unit: "/s",
      values,
      ...(xadd && { minimum: Math.round(2 * xadd) }),
    };
    cases.push(...(await compareCheckouts(context, kv, otherCpu)));
    return { cases, measures: [catchUp] };
  },
};
