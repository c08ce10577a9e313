/**
 * Repairs a mistake in the running shop with each flag of a restore. The mistake is in a store of
 * two tenants' prices. The shop's invariants notice if its own keyspaces suffer.
 */
import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { type createNode, openStore, RaftKVError, type RestoreOptions } from "raft-kv";
import { openQueue } from "raft-kv/parts";
import { KEYSPACES } from "../shop.ts";

/** By tenant and name. */
type Prices = Readonly<Record<string, number>>;

const PRICES = "prices";
/** It has no worker, and gets a job after the backup. */
const QUEUE = "reprints";
const COPY = "prices-saved";
const SAVED: Prices = { "a,changed": 1, "a,deleted": 1, "b,changed": 1 };
const MISTAKEN: Prices = { "a,changed": 2, "a,added": 2, "b,changed": 2 };
const TENANT_A = { keyspaces: [PRICES], exact: true, prefix: ["a"] };

interface Case {
  readonly options: RestoreOptions;
  /** The code with which it must fail before its first write. */
  readonly refusal?: RaftKVError["code"];
  /** The prices afterwards. By default, the mistake remains. */
  readonly prices?: Prices;
  /** Whether the mistake is applied again if its transaction is repeated. By default, it is not. */
  readonly isRepeatable?: boolean;
}

/** Payments never change, so restoring them must leave the shop as it is. */
const CASES: readonly Case[] = [
  { options: { keyspaces: ["payments"] } },
  { options: { keyspaces: [PRICES, "payments"] }, refusal: "RESTORE_CONFLICT" },
  { options: { keyspaces: [PRICES, ...KEYSPACES], exact: true, dryRun: true } },
  { options: { keyspaces: [PRICES], exact: true, time: new Date(0) }, refusal: "NOT_FOUND" },
  { options: { keyspaces: [PRICES], as: COPY } },
  { options: { keyspaces: [PRICES, QUEUE], overwrite: true }, refusal: "RESTORE_CONFLICT" },
  {
    options: { keyspaces: [PRICES, "payments"], overwrite: true },
    prices: { ...SAVED, "a,added": 2 },
  },
  { options: TENANT_A, prices: { ...SAVED, "b,changed": 2 } },
  {
    options: { ...TENANT_A, reapply: true },
    prices: { ...SAVED, "b,changed": 2 },
    isRepeatable: true,
  },
  { options: { keyspaces: [PRICES], exact: true }, prices: SAVED, isRepeatable: true },
];

/** Takes a backup at `location`, and tries each case. Returns what went wrong. */
export async function restoreWithEachFlag(
  { kv, fleet }: ReturnType<typeof createNode>,
  location: string,
): Promise<string[]> {
  const open = (name: string) => openStore<number>({ kv, name, ordered: true });
  const store = await open(PRICES);
  const read = async (from = store): Promise<Prices> =>
    Object.fromEntries(await Array.fromAsync(from.entries(), (it) => [`${it.key}`, it.value]));
  const write = (prices: Prices, id: string) =>
    kv.transaction(
      async (tx) => {
        for (const name of Object.keys({ ...SAVED, ...MISTAKEN })) {
          const [key, price] = [name.split(","), prices[name]];
          await (price === undefined ? store.in(tx).delete(key) : store.in(tx).set(key, price));
        }
      },
      { id },
    );
  await write(SAVED, randomUUID());
  const queue = await openQueue<null>(QUEUE, { kv });
  await queue.add(null);
  await fleet.admin.backup(location);
  await queue.add(null);
  const wrong: string[] = [];
  for (const { options, refusal, prices = MISTAKEN, isRepeatable } of CASES) {
    const expect = (what: string, found: unknown, expected: unknown) => {
      const [flags, is, not] = [options, found, expected].map((it) => JSON.stringify(it));
      if (!isDeepStrictEqual(found, expected)) wrong.push(`${flags}: ${what}: ${is}, not ${not}`);
    };
    const id = randomUUID();
    await write(SAVED, randomUUID());
    await write(MISTAKEN, id);
    const outcome = await fleet.admin.restore(location, options).then(() => undefined, refusalOf);
    expect("the error", outcome, refusal);
    expect("the prices", await read(), prices);
    await write(MISTAKEN, id);
    expect("the prices after a repeat", await read(), isRepeatable ? MISTAKEN : prices);
    if (options.as === undefined) continue;
    const copy = await open(options.as);
    expect("the copy", await read(copy), SAVED);
    await copy.clear();
  }
  return wrong;
}

/** The code of a refusal, or else the whole error. */
function refusalOf(error: unknown): string {
  const isRefusal = error instanceof RaftKVError && error.outcome === "not applied";
  return isRefusal && error.action === "fix" ? error.code : String(error);
}
