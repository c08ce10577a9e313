/** Judges a shop by the invariants of all features. It works on any member or client. */
import { type ReadonlyBooks, readBooks } from "./books.ts";
import { EVERYWHERE, type Feature, type Invariant } from "./feature.ts";
import { FEATURES } from "./features/index.ts";
import type { Journal } from "./journal.ts";
import type { Shop } from "./shop.ts";
import { writeInvariants } from "./writes.ts";

type Invariants = Readonly<Record<string, Invariant>>;

const EXAMPLES_MAX = 3;

/** The invariants of a running shop. */
export const ALWAYS: Invariants = Object.assign(
  {
    "no process meets a problem": (_books, journal) => journal.all("problem").map((it) => it.text),
  } satisfies Invariants,
  writeInvariants(FEATURES),
  ...FEATURES.map(({ always }) => always),
);

/** The invariants of a shop whose services have caught up with its actions. */
export const SETTLED: Invariants = Object.assign(
  { ...ALWAYS },
  ...FEATURES.map(({ eventually }) => eventually),
);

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
  const reached = new Set(journal.all("reached").map(({ name, role }) => `${name} (${role})`));
  const required = features.flatMap(({ actions = {}, milestones = {} }) => [
    ...Object.keys(actions).map((name) => [name, EVERYWHERE] as const),
    ...Object.entries(milestones),
  ]);
  return required
    .flatMap(([name, roles]) => roles.map((role) => `${name} (${role})`))
    .filter((name) => !reached.has(name));
}
