/** The cost of call options and document values, relative to plain calls on numbers. */
import type { Key, ValuePerKey } from "raft-kv";
import { KEYS, keyOf } from "../contenders/contender.ts";
import type { Operation } from "../loop.ts";
import { withNode } from "../one-node.ts";
import { type Case, runCase, type Workload } from "../suite.ts";

/** Commands that leave the value unchanged. The second also sets `context.unchanged`. */
const NO_OP = null;
const UNCHANGED = false;

const values: ValuePerKey<unknown, Key, unknown, boolean, null, unknown> = {
  command(before, _size, _key, value, context) {
    context.unchanged = value === UNCHANGED;
    return [true, 1, value === NO_OP || value === UNCHANGED ? before : value, 1];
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

const changing: ValuePerKey<Order, string, number, boolean, "field" | "scan", number> = {
  command(order = { ...structuredClone(ORDER), turn: 0 }, _size, _key, turn) {
    order.turn = turn;
    return [true, 1, order, 1];
  },
  query: ({ turn, items }, _size, _key, what) => [
    what === "field" ? turn : items.filter(({ pieces }) => pieces > 4).length,
    1,
  ],
};

/** Keys like IPv6 network prefixes: their low 64 bits are all equal. */
const networkOf = (turn: number) => BigInt(1 + ((turn * 7919) % KEYS)) << 64n;

export const documents: Workload = {
  name: "documents",
  title:
    "calls with options, and on documents with ten items (compared with plain ones on numbers)",
  run: (context) =>
    withNode(context, async (kv) => {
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
        "with a timeout": (turn) => keyspace.command(keyOf(turn), turn, { timeout: 2_000 }),
        "with a signal": (turn) => keyspace.command(keyOf(turn), turn, { signal }),
        "with an id": (turn) => keyspace.command(keyOf(turn), turn, { id: `call ${ids++}` }),
        "with a large bigint key": (turn) => keyspace.command(networkOf(turn), turn),
        "a document": (turn) => keyspace.command(orderOf(turn), { turn, ...ORDER }),
        "an unchanged document": (turn) => keyspace.command(orderOf(turn), NO_OP),
        "marked as unchanged": (turn) => keyspace.command(orderOf(turn), UNCHANGED),
        "a small change": (turn) => copied.command(orderOf(turn), turn),
        "the same without copies": (turn) => uncopied.command(orderOf(turn), turn),
        "a small change on a hot key": (turn) => copied.command(orderOf(0), turn),
        "a hot key without copies": (turn) => uncopied.command(orderOf(0), turn),
      } satisfies Record<string, Operation>;
      const queries = {
        "a number": (turn) => keyspace.query(keyOf(turn), null),
        "with a large bigint key": (turn) => keyspace.query(networkOf(turn), null),
        "a document": (turn) => keyspace.query(orderOf(turn), null),
        "one field": (turn) => copied.query(orderOf(turn), "field"),
        "one field without copies": (turn) => uncopied.query(orderOf(turn), "field"),
        "a scan of its items": (turn) => copied.query(orderOf(turn), "scan"),
        "a scan without copies": (turn) => uncopied.query(orderOf(turn), "scan"),
      } satisfies Record<string, Operation>;
      const filled = [
        "a number",
        "with a large bigint key",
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
