/** The time that a query sees for a value with a TTL. */
import { expect, it } from "vitest";
import { defineModel } from "../../../ts/index.ts";
import { openNode } from "./support/nodes.ts";
import { eventually } from "./support/waiting.ts";

const Ticket = defineModel({
  initial: (_id: string) => ({}),
  commands: {
    issue(_ticket, ttlMs: number, context) {
      context.endsAt = context.now + ttlMs;
    },
  },
  queries: {
    /** Stalls past the expiry before it reads the clock, as a preempted process does. */
    remainingMs(_ticket, _: undefined, context) {
      const { endsAt = 0 } = context;
      while (Date.now() < endsAt + 20);
      return endsAt - context.now;
    },
  },
});

it.each(["query", "list"])("a value that a %s finds has time left", async (read) => {
  const { kv } = await openNode();
  const tickets = await kv.openKeyspace("tickets", Ticket, { ordered: true });
  let ttlMs = 25;
  const remainingMs = await eventually("a read before the expiry", async () => {
    ttlMs *= 2;
    await tickets.at("a").issue(ttlMs);
    if (read === "query") return tickets.at("a").remainingMs();
    return (await tickets.list({ query: "remainingMs" })).entries[0]?.value;
  });
  expect(remainingMs).toBeGreaterThan(0);
});
