/** Customers compete for few email addresses, and every index must equal a scan. */
import { anyOf, type Caller, EVERYWHERE, type Feature, hasCode, repeated } from "../feature.ts";
import { CUSTOMERS } from "../models.ts";

const EMAILS = ["info@example.com", "mail@example.com", "post@example.com", null];

type Term = string | number | null;

async function changeEmail({ shop, reach }: Caller): Promise<void> {
  const email = anyOf(EMAILS);
  try {
    await shop.accounts.at(anyOf(CUSTOMERS)).setEmail(email);
    if (email !== null) reach("take a unique term");
  } catch (error) {
    if (!hasCode(error, "UNIQUE_VIOLATION")) throw error;
    reach("be refused a unique term");
  }
}

/** Compares terms of one type, of which `null` is the last. */
function compare(left: readonly Term[], right: readonly Term[]): number {
  const at = left.findIndex((term, position) => term !== right[position]);
  const [a, b] = [left[at], right[at]];
  if (a === undefined || b === undefined) return 0;
  return b === null || (a !== null && a < b) ? -1 : 1;
}

function keysInOrder(rows: { key: string; terms: Term[] }[]): string[] {
  return rows.sort((a, b) => compare(a.terms, b.terms)).map(({ key }) => key);
}

/** The keys in the order of an index on these terms. */
function scan<Value>(table: ReadonlyMap<string, Value>, termsOf: (value: Value) => Term[]) {
  return keysInOrder([...table].map(([key, value]) => ({ key, terms: [...termsOf(value), key] })));
}

/** The keys in the order of an index with an entry for each of these elements. */
export function scanEach<Value>(
  table: ReadonlyMap<string, Value>,
  elementsOf: (value: Value) => readonly Term[],
): string[] {
  const rowsOf = ([key, value]: [string, Value]) =>
    [...new Set(elementsOf(value))].map((element) => ({ key, terms: [element, key] }));
  return keysInOrder([...table].flatMap(rowsOf));
}

/** Describes the first difference, if there is one. */
export function compareIndex(name: string, listed: readonly string[], scanned: readonly string[]) {
  const longer = listed.length > scanned.length ? listed : scanned;
  const at = longer.findIndex((_, position) => listed[position] !== scanned[position]);
  return at < 0 ? [] : [`entry ${at} of ${name} is ${listed[at]}, not ${scanned[at]}`];
}

export const indexes: Feature = {
  actions: { "change an email address": { pauseMs: 700, run: changeEmail } },
  milestones: { "take a unique term": EVERYWHERE, "be refused a unique term": EVERYWHERE },
  always: {
    *"indexes equal a scan"({ accounts, products, orders, payments, indexes }) {
      const scans: typeof indexes = {
        email: scan(accounts, ({ email }) => [email]),
        stock: scan(products, ({ stock }) => [stock]),
        state: scan(orders, ({ customer, state }) => [customer, state]),
        paidAt: scan(orders, ({ paidAt }) => [paidAt]),
        order: scan(payments, ({ order }) => [order]),
      };
      for (const [name, scanned] of Object.entries(scans))
        yield* compareIndex(name, indexes[name as keyof typeof indexes], scanned);
    },
    "unique terms are unique": ({ accounts, payments }) => [
      ...repeated(accounts.values().flatMap(({ email }) => (email === null ? [] : [email]))),
      ...repeated(payments.values().map(({ order }) => order)),
    ],
  },
};
