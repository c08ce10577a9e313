/**
 * An application process, of which each contender has three. It runs the calls that its parent
 * sends as `[name, argument]`, one at a time, and replies with `{ result }` or `{ error }`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { packageLoader } from "../contenders/peers.ts";
import { Tellers, type TransferLoad } from "../transactions/tellers.ts";
import { auditCheckouts, Customers, type Ledger } from "./checkouts.ts";
import {
  blockPeriodically,
  type KeyValueStore,
  runCallers,
  runOperations,
  type Sample,
  sharedNow,
  type Window,
} from "./closed-loop.ts";
import { type Connection, type Endpoint, openConnection } from "./connections.ts";
import { forEachKey, keySource, nameOf, newValue } from "./data.ts";

import { runArrivals } from "./open-loop.ts";
import { PARTS } from "./parts/all.ts";
import { PartCallers } from "./parts/callers.ts";

import { checkReceipts, type Quotas, quotaStore, type Receipts } from "./quotas.ts";
import { fillSite, type Site, serveRequest } from "./requests.ts";
import type { CheckoutLoad, DataSet, PartName } from "./scenarios.ts";

interface ClosedLoop {
  readonly callers: number;
  readonly window: Window;
}

let connection: Connection;
let tellers: Tellers;
let quotas: Quotas;
let customers: Customers;
let site: Site;
let part: PartCallers;

/** The store of the current data set, and the source of its keys. */
let store: KeyValueStore;
let nextKey: () => string;
/** By the name of the data set. */
const receipts = new Map<string, Receipts>();
const parts = new Map<string, PartCallers>();

/** Metrics are collected this long before the window, to keep their cost out of it. */
const METRICS_LEAD_MS = 50;

/** Adds the share of local reads to the sample of a load. */
async function countingReads(load: Promise<Sample>, { from }: Window): Promise<Sample> {
  const { followerReads } = connection;
  const [sample, before] = await Promise.all([
    load,
    sleep(Math.max(0, from - METRICS_LEAD_MS - sharedNow())).then(followerReads),
  ]);
  const after = await followerReads?.();
  if (!before || !after) return sample;
  const [local, total] = [after.local - before.local, after.total - before.total];
  return { ...sample, followerReads: { local, total } };
}

function receiptsOf(data: DataSet): Receipts {
  const known: Receipts = receipts.get(nameOf(data)) ?? new Map();
  receipts.set(nameOf(data), known);
  return known;
}

async function openStore(data: DataSet): Promise<KeyValueStore> {
  if (!data.hasQuotas) return connection.openStore(data);
  if (connection.openQuotas === undefined) throw new Error("this contender runs no commands");
  quotas = await connection.openQuotas(data);
  return quotaStore(quotas, receiptsOf(data));
}

async function openShop({ isSite }: DataSet): Promise<void> {
  if (connection.openShop === undefined) throw new Error("this contender runs no checkouts");
  const shop = await connection.openShop();
  customers ??= new Customers(shop);
  if (!isSite) return;
  if (connection.openSite === undefined) throw new Error("this contender serves no requests");
  site = await connection.openSite();
  await customers.work();
}

async function openPart(name: PartName, data: DataSet): Promise<PartCallers> {
  if (connection.openPart === undefined) throw new Error("this contender has no parts");
  const user = await connection.openPart(PARTS[name], data);
  return parts.getOrInsertComputed(nameOf(data), () => new PartCallers(user));
}

async function fillKey(data: DataSet, key: string): Promise<unknown> {
  if (data.part) return part.user.fill?.(key, newValue(key));
  if (data.isSite) return fillSite(site, customers, key);
  return data.isShop ? customers.shop.restock(key) : store.set(key, newValue(key));
}

function request(sessionId: string): Promise<void> {
  return serveRequest(site, customers, sessionId, nextKey());
}

const calls = {
  async connect({ endpoint, peersFolder }: { endpoint: Endpoint; peersFolder: string }) {
    connection = await openConnection(endpoint, packageLoader(peersFolder));
  },
  async use(data: DataSet) {
    if (data.isShop) await openShop(data);
    else if (data.part) part = await openPart(data.part, data);
    else store = await openStore(data);
    nextKey = keySource(data);
  },
  fill: (data: DataSet) => forEachKey(data, (key) => fillKey(data, key)),
  run: ({ callers, readShare, window }: ClosedLoop & { readShare: number }) =>
    countingReads(runCallers(store, nextKey, callers, readShare, window), window),
  operate: ({ callers, window }: ClosedLoop) =>
    countingReads(part.run(nextKey, callers, window), window),
  request: ({ callers, window }: ClosedLoop) =>
    countingReads(runOperations(request, nextKey, callers, window), window),
  arrive: ({ perSecond, window }: { perSecond: number; window: Window }) =>
    countingReads(
      runArrivals(() => request(nextKey()), perSecond, window),
      window,
    ),
  receipts: async (data: DataSet) => receiptsOf(data),
  audit: (all: readonly Receipts[]) => checkReceipts(quotas, all),
  checkout: ({ load, window }: { load: CheckoutLoad; window: Window }) =>
    customers.run(load, nextKey, window),
  jobsOwed: async ({ isShop }: DataSet) => (isShop ? customers : part).jobsOwed(),
  checkoutLedger: async (_: null) => customers.takeLedger(),
  auditCheckouts: (ledgers: readonly Ledger[]) => auditCheckouts(customers.shop, ledgers),
  block: (window: Window) => blockPeriodically(window),
  get: (key: string) => store.get(key),
  set: ({ key, value }: { key: string; value: string }) => store.set(key, value),
  async openBank({ data, fills }: { data: DataSet; fills: boolean }) {
    tellers = new Tellers(await connection.openBank(data));
    if (fills) await tellers.bank.fill();
  },
  transfer: (load: TransferLoad) => tellers.run(load),
  ledger: async (_: null) => tellers.ledger,
  balances: (_: null) => tellers.bank.balances(),
};

export type Calls = typeof calls;

process.on("message", ([name, argument]: [keyof Calls, never]) => {
  calls[name](argument).then(
    (result) => process.send?.({ result }),
    (error: unknown) => process.send?.({ error: String(error) }),
  );
});
// An orderly exit also writes CPU and PGO profiles.
process.on("disconnect", () => process.exit());
