/** Sets of values whose life ends beside sets of others, and the moment when very many lives end. */
import type { Keyspace, ValuePerKey } from "raft-kv";
import { KEYS, keyOf, valuesOf } from "../contenders/contender.ts";
import { runClients } from "../loop.ts";
import { onOneShard } from "../one-shard.ts";
import type { Context, Measure, Workload } from "../suite.ts";

interface Set {
  readonly value: string;
  /** How long it lives, in milliseconds; 0 = for ever. */
  readonly life: number;
}

type Texts = Keyspace<string, Set, "ok", "get", string>;

const texts: ValuePerKey<string, string, Set, "ok", "get", string> = {
  command: (_previous, _size, _key, { value, life }, context) => {
    if (life > 0) context.endsAt = context.now + life;
    return ["ok", 1, value, 0];
  },
  query: (value) => [value, 1],
};

const HOUR_MS = 3_600_000;
/** How much shorter than a round each turn is: what else the machine does strikes both kinds of set. */
const TURNS_PER_RUN = 6;
/** Pairs of turns for each round: single ones differ by a quarter. */
const PAIRS_PER_ROUND = 20;
const FILLED_TOGETHER = 4096;
/** Keys that are written in a millisecond, at least. */
const FILLED_PER_MS = 15;
const CLIENTS = 64;

/** What an end costs a set, by pairs of turns that follow one another. */
async function costs(keyspace: Texts, { extent }: Context, clients: number): Promise<Measure> {
  const value = valuesOf(5);
  const ending = (turn: number) =>
    keyspace.command(`ending ${keyOf(turn)}`, { value: value(), life: HOUR_MS });
  const lasting = (turn: number) =>
    keyspace.command(`lasting ${keyOf(turn)}`, { value: value(), life: 0 });
  const rate = async (operation: typeof ending) =>
    (await runClients(clients, extent.seconds / TURNS_PER_RUN, operation)).perSecond;
  for (let at = 0; at < KEYS; at += FILLED_TOGETHER) {
    const turns = Array.from({ length: FILLED_TOGETHER }, (_, next) => at + next);
    // Each kind has as many keys before one of the other in memory as behind it.
    const inTurn = (turn: number) => (turn % 2 === 0 ? [ending, lasting] : [lasting, ending]);
    await Promise.all(turns.flatMap((turn) => inTurn(turn).map((set) => set(turn))));
  }
  const values: number[] = [];
  for (let pair = 0; pair < extent.rounds * PAIRS_PER_ROUND; pair++) {
    const isFirst = pair % 2 === 0;
    const first = await rate(isFirst ? ending : lasting);
    const second = await rate(isFirst ? lasting : ending);
    values.push(100 * (1 - (isFirst ? first / second : second / first)));
  }
  return { what: `what an end costs a set, ${clients} clients`, unit: "%", values, goal: 5 };
}

async function keysIn(keyspace: Texts): Promise<number> {
  return (await keyspace.shards()).reduce((sum, shard) => sum + shard.keys, 0);
}

/** Clients that never rest add keys whose lives end at once: how many of them are there when they stop. */
async function leftOver(keyspace: Texts, { extent }: Context): Promise<Measure> {
  const [keys, before] = [extent.manyKeys, await keysIn(keyspace)];
  let next = 0;
  const client = async () => {
    while (next < keys) await keyspace.command(`brief ${next++}`, { value: "gone", life: 1 });
  };
  await Promise.all(Array.from({ length: FILLED_TOGETHER }, client));
  const what = `left of ${keys} ended values behind the ${FILLED_TOGETHER} clients that add them`;
  return { what, unit: "%", values: [(100 * ((await keysIn(keyspace)) - before)) / keys] };
}

/** Many lives end at one moment, under clients that have nothing to do with them. */
async function ends(keyspace: Texts, { extent }: Context): Promise<Measure[]> {
  const keys = extent.manyKeys;
  const until = Date.now() + 2_000 + keys / FILLED_PER_MS;
  for (let at = 0; at < keys; at += FILLED_TOGETHER) {
    const some = Array.from({ length: Math.min(FILLED_TOGETHER, keys - at) }, (_, next) =>
      keyspace.command(`key ${at + next}`, {
        value: "gone",
        life: Math.max(1, until - Date.now()),
      }),
    );
    await Promise.all(some);
  }
  const value = valuesOf(5);
  const longest = async () =>
    (
      await runClients(CLIENTS, 0.2, (turn) =>
        keyspace.command(`lasting ${keyOf(turn)}`, { value: value(), life: 0 }),
      )
    ).max;
  const before = await keysIn(keyspace);
  let calm = 0;
  while (Date.now() < until) calm = Math.max(calm, await longest());
  let busy = 0;
  while ((await keysIn(keyspace)) > before - keys) busy = Math.max(busy, await longest());
  const one = (what: string, unit: string, figure: number) => ({ what, unit, values: [figure] });
  return [
    one(`until ${keys} keys are gone whose lives end at once`, "s", (Date.now() - until) / 1000),
    one("longest wait of a set meanwhile", "ms", busy),
    one("longest wait of a set before", "ms", calm),
  ];
}

export const expiry: Workload = {
  name: "expiry",
  title: "values whose life ends: what that costs a set, and when very many end at once",
  run: (context) =>
    onOneShard(context, texts, async (keyspace) => {
      const measures: Measure[] = [];
      for (const clients of context.extent.clients) {
        measures.push(await costs(keyspace, context, clients));
      }
      measures.push(...(await ends(keyspace, context)), await leftOver(keyspace, context));
      return { cases: [], measures };
    }),
};
