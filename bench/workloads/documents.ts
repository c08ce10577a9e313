/** Calls as services make them, with options and with documents, beside the plainest ones. */
import type { Key, ValuePerKey } from "raft-kv";
import { KEYS, keyOf } from "../contenders/contender.ts";
import type { Operation } from "../loop.ts";
import { onOneNode } from "../one-node.ts";
import { type Case, runCase, type Workload } from "../suite.ts";

/** These leave the value as it is, and the second says so. */
const LOOK = null;
const UNCHANGED = false;

const values: ValuePerKey<unknown, Key, unknown, boolean, null, unknown> = {
  command(before, _size, _key, value, context) {
    context.unchanged = value === UNCHANGED;
    return [true, 1, value === LOOK || value === UNCHANGED ? before : value, 1];
  },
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

type Order = typeof ORDER & { turn: number };

const changing: ValuePerKey<Order, string, number, boolean, null, null> = {
  command(order = { ...structuredClone(ORDER), turn: 0 }, _size, _key, turn) {
    order.turn = turn;
    return [true, 1, order, 1];
  },
  query: () => [null, 1],
};

/** A key as an IPv6 network is one: all have the same lowest 64 bits. */
const networkOf = (turn: number) => BigInt(1 + ((turn * 7919) % KEYS)) << 64n;

export const documents: Workload = {
  name: "documents",
  title:
    "calls with options, and on documents with ten items (compared with plain ones on numbers)",
  run: (context) =>
    onOneNode(context, async (kv) => {
      const policy = { maxShards: 1 };
      const keyspace = await kv.openKeyspace("values", values, null, policy);
      const copied = await kv.openKeyspace("copied", changing, null, policy);
      const uncopied = await kv.openKeyspace(
        "uncopied",
        { ...changing, copies: false },
        null,
        policy,
      );
      const orders = Array.from({ length: KEYS }, (_, at) => `order ${at}`);
      const orderOf = (turn: number) => orders[(turn * 7919) % KEYS] as string;
      const { signal } = new AbortController();
      let ids = 0;
      const commands = {
        "a number": (turn) => keyspace.command(keyOf(turn), turn),
        "with a time limit": (turn) => keyspace.command(keyOf(turn), turn, { timeout: 2_000 }),
        "with a signal": (turn) => keyspace.command(keyOf(turn), turn, { signal }),
        "with an id": (turn) => keyspace.command(keyOf(turn), turn, { id: `call ${ids++}` }),
        "under a long bigint": (turn) => keyspace.command(networkOf(turn), turn),
        "a document": (turn) => keyspace.command(orderOf(turn), { turn, ...ORDER }),
        "one that stays": (turn) => keyspace.command(orderOf(turn), LOOK),
        "one that is said to": (turn) => keyspace.command(orderOf(turn), UNCHANGED),
        "a small change": (turn) => copied.command(orderOf(turn), turn),
        "the same without copies": (turn) => uncopied.command(orderOf(turn), turn),
      } satisfies Record<string, Operation>;
      const queries = {
        "a number": (turn) => keyspace.query(keyOf(turn), null),
        "under a long bigint": (turn) => keyspace.query(networkOf(turn), null),
        "a document": (turn) => keyspace.query(orderOf(turn), null),
      } satisfies Record<string, Operation>;
      const filled = [
        "a number",
        "under a long bigint",
        "a document",
        "a small change",
        "the same without copies",
      ] as const;
      const fills = filled.map((name) => commands[name]);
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
