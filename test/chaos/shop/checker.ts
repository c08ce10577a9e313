/** Judges a shop by the invariants of all features. It works on any member or client. */
import { setTimeout as sleep } from "node:timers/promises";
import { type ReadonlyBooks, readBooks } from "./books.ts";
import { EVERYWHERE, type Feature, type Invariant } from "./feature.ts";
import { FEATURES } from "./features/index.ts";
import type { Journal } from "./journal.ts";
import type { Shop } from "./shop.ts";
import { writeInvariants } from "./writes.ts";

type Invariants = Readonly<Record<string, Invariant>>;

const EXAMPLES_MAX = 3;
/** How long a healthy shop may take to exercise every feature, or to settle. */
const WAIT_MS_MAX = 120_000;
const POLL_MS = 500;

/** The invariants of a running shop. */
export const ALWAYS: Invariants = Object.assign(
  {
    "no process meets a problem": (_books, journal) => journal.ever("problem").map((it) => it.text),
  } satisfies Invariants,
  writeInvariants(FEATURES),
  ...FEATURES.map(({ always }) => always),
);

/** The invariants of a shop whose services have caught up with its actions. */
export const SETTLED: Invariants = Object.assign(
  { ...ALWAYS },
  ...FEATURES.map(({ eventually }) => eventually),
);

/** The keyspaces behind those parts of the books that have another name. */
const KEYSPACE_OF: Partial<Record<keyof ReadonlyBooks, string>> = {
  cartCount: "carts",
  catalog: "articles",
  ordersWithoutJob: "packing",
};

/** `ALWAYS`, except that an invariant passes if it reads one of the `lacking` keyspaces. */
export function alwaysWithout(lacking: readonly string[]): Invariants {
  const excused = (invariant: Invariant): Invariant => {
    return (books, journal) => {
      let isExcused = false;
      const get = (_: unknown, part: keyof ReadonlyBooks) => {
        isExcused ||= lacking.includes(KEYSPACE_OF[part] ?? part);
        return books[part];
      };
      const found = [...invariant(new Proxy<ReadonlyBooks>(books, { get }), journal)];
      return isExcused ? [] : found;
    };
  };
  return Object.fromEntries(Object.entries(ALWAYS).map(([name, it]) => [name, excused(it)]));
}

/** One line for each violated invariant, starting with its name. */
export function judge(books: ReadonlyBooks, journal: Journal, invariants = ALWAYS): string[] {
  return Object.entries(invariants).flatMap(([name, invariant]) => {
    const found = [...invariant(books, journal)];
    const examples = found.slice(0, EXAMPLES_MAX).join("; ");
    return found.length === 0 ? [] : [`${name}: violated ${found.length} times: ${examples}`];
  });
}

/** Reads the books and judges them. The journal must hold nothing that they may lack. */
export async function checkShop(shop: Shop, journal: Journal, invariants = ALWAYS) {
  const earlier = journal.copy();
  return judge(await readBooks(shop), earlier, invariants);
}

/** The actions and milestones that no member, or no client, has completed. */
export function unexercised(journal: Journal, features: readonly Feature[]): string[] {
  const reached = new Set(journal.ever("reached").map(({ name, role }) => `${name} (${role})`));
  const required = features.flatMap(({ actions = {}, milestones = {} }) => [
    ...Object.keys(actions).map((name) => [name, EVERYWHERE] as const),
    ...Object.entries(milestones),
  ]);
  return required
    .flatMap(([name, roles]) => roles.map((role) => `${name} (${role})`))
    .filter((name) => !reached.has(name));
}

/** Polls until the list is empty or the time is up, and returns the last one. */
export async function untilEmpty(list: () => Promise<string[]>): Promise<string[]> {
  const end = performance.now() + WAIT_MS_MAX;
  for (;;) {
    const found = await list();
    if (found.length === 0 || performance.now() > end) return found;
    await sleep(POLL_MS);
  }
}
