/** Calls as services make them, with options and with documents, beside the plainest ones. */
import type { ValuePerKey } from "raft-kv";
import { KEYS, keyOf } from "../contenders/contender.ts";
import type { Operation } from "../loop.ts";
import { onOneShard } from "../one-shard.ts";
import { type Case, runCase, type Workload } from "../suite.ts";

/** It leaves the value as it is. */
const LOOK = null;

const values: ValuePerKey<unknown, string, unknown, boolean, null, unknown> = {
  command: (before, _size, _key, value) => [true, 1, value ?? before, 1],
  query: (value) => [value, 1],
};

/** About 900 bytes. */
const ORDER = {
  email: "ada.lovelace@example.com",
  created: new Date(),
  items: Array.from({ length: 10 }, (_, at) => {
    return {
      article: `article-number-${at}-blue`,
      title: "Shirt – Größe M",
      pieces: at,
      price: 9.99,
    };
  }),
};

export const documents: Workload = {
  name: "documents",
  title:
    "calls with options, and on documents with ten items (compared with plain ones on numbers)",
  run: (context) =>
    onOneShard(context, values, async (keyspace) => {
      const orders = Array.from({ length: KEYS }, (_, at) => `order ${at}`);
      const orderOf = (turn: number) => orders[(turn * 7919) % KEYS] as string;
      const { signal } = new AbortController();
      let ids = 0;
      const commands = {
        "a number": (turn) => keyspace.command(keyOf(turn), turn),
        "with a time limit": (turn) => keyspace.command(keyOf(turn), turn, { timeout: 2_000 }),
        "with a signal": (turn) => keyspace.command(keyOf(turn), turn, { signal }),
        "with an id": (turn) => keyspace.command(keyOf(turn), turn, { id: `call ${ids++}` }),
        "a document": (turn) => keyspace.command(orderOf(turn), { turn, ...ORDER }),
        "one that stays": (turn) => keyspace.command(orderOf(turn), LOOK),
      } satisfies Record<string, Operation>;
      const queries = {
        "a number": (turn) => keyspace.query(keyOf(turn), null),
        "a document": (turn) => keyspace.query(orderOf(turn), null),
      } satisfies Record<string, Operation>;
      const fills = [commands["a number"], commands["a document"]];
      await Promise.all(fills.flatMap((fill) => orders.map((_, turn) => fill(turn))));
      const cases: Case[] = [];
      for (const [what, operations] of Object.entries({ command: commands, query: queries })) {
        const runners = Object.entries<Operation>(operations).map(([name, operation]) => {
          return { name, role: "raft-kv" as const, operation };
        });
        for (const clients of context.extent.clients) {
          cases.push(await runCase(context, { what, clients, bytes: 900 }, runners));
        }
      }
      return { cases, measures: [] };
    }),
};
