/** Carts have a short TTL. Their owner reads them before and after it. */
import { setTimeout as sleep } from "node:timers/promises";
import { anyOf, type Caller, EVERYWHERE, type Feature } from "../feature.ts";
import { PRODUCTS } from "../models.ts";

declare module "../journal.ts" {
  interface Events {
    /** The remaining TTL at consecutive reads, or `null` once the cart was gone. */
    cartRead: { id: string; remainingMs: (number | null)[] };
  }
}

const TTL_MS = 400;
const READS = 3;

async function abandonCart(caller: Caller): Promise<void> {
  const id = caller.newId("cart");
  const cart = caller.shop.carts.at(id);
  await cart.fill({ product: String(anyOf(PRODUCTS)), ttlMs: TTL_MS });
  const remainingMs: (number | null)[] = [];
  while (remainingMs.length < READS) {
    await sleep(Math.random() * TTL_MS);
    const left = (await cart.remainingMs()) ?? null;
    // A leader of 0.5.0 can still find a value at the moment of its expiry.
    const isKnownFault = caller.isMixed && left !== null && left <= 0;
    remainingMs.push(isKnownFault ? null : left);
  }
  caller.journal.record("cartRead", { id, remainingMs });
  if (remainingMs.includes(null)) caller.reach("see a cart expire");
}

export const expiry: Feature = {
  actions: { "abandon a cart": { pauseMs: 400, run: abandonCart } },
  milestones: { "see a cart expire": EVERYWHERE },
  always: {
    *"an expired value stays invisible"(_books, journal) {
      for (const { id, remainingMs } of journal.all("cartRead")) {
        const isWrong = (left: number | null, at: number) =>
          left !== null && (left <= 0 || remainingMs[at - 1] === null);
        if (remainingMs.some(isWrong)) yield `${id} had ${JSON.stringify(remainingMs)} ms left`;
      }
    },
  },
  eventually: {
    "every TTL ends": ({ cartCount }) => (cartCount === 0 ? [] : [`${cartCount} carts are left`]),
  },
};
