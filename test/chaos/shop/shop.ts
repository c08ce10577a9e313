/** Opens the shop's keyspaces on any member or client. */
import { type HookOf, openStore, type RaftKVFunctions } from "raft-kv";
import { openQueue } from "raft-kv/parts";
import type { Catalog } from "./catalog.ts";
import type { Feed } from "./feed.ts";
import { Account, Cart, type Letter, Order, type Payment, Product } from "./models.ts";

const JOB_LEASE_MS = 2_000;

export const KEYSPACES = [
  "accounts",
  "products",
  "orders",
  "carts",
  "payments",
  "letters",
  "packing",
  "articles",
  "tallies",
  "feed",
];

/** The handles of all keyspaces. The catalog and the feed are open unless some process may run 0.5.0. */
export type Shop = Awaited<ReturnType<typeof openShop>> & {
  readonly catalog?: Catalog;
  readonly feed?: Feed;
};

/**
 * The policies of the keyspaces that faults split and merge. The others have the default, and share a
 * group. So do the orders between those faults, while the accounts keep groups of their own.
 */
export function shopPolicies(isSplitting: boolean) {
  const maxKeysPerShard = isSplitting ? 2 : 1_000_000;
  return {
    accounts: { minShards: 2, maxShards: 3, maxKeysPerShard },
    orders: {
      minShards: 2,
      maxShards: 3,
      ...(isSplitting ? { maxKeysPerShard } : { kind: "automatic" as const }),
    },
  };
}

/** Only a member can take `orderHook`. */
export async function openShop(kv: RaftKVFunctions, orderHook?: HookOf<typeof Order>) {
  const policies = shopPolicies(false);
  const [accounts, products, orders, carts, payments, letters, packing] = await Promise.all([
    kv.openKeyspace("accounts", Account, {
      policy: policies.accounts,
      ordered: true,
      localReads: true,
    }),
    kv.openKeyspace("products", Product, { ordered: true }),
    kv.openKeyspace("orders", Order, {
      policy: policies.orders,
      ordered: true,
      ...(orderHook && { hook: orderHook }),
    }),
    kv.openKeyspace("carts", Cart),
    openStore<Payment>({
      kv,
      name: "payments",
      ordered: true,
      indexes: { order: { fields: ["order"], unique: true } },
    }),
    openStore<Letter>({ kv, name: "letters", ordered: true }),
    openQueue<string>("packing", { kv, lease: JOB_LEASE_MS }),
  ]);
  return { kv, accounts, products, orders, carts, payments, letters, packing };
}
