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

/** The keys in the order of an index on these terms. */
function scan<Value>(table: ReadonlyMap<string, Value>, termsOf: (value: Value) => Term[]) {
  const rows = [...table].map(([key, value]) => ({ key, terms: [...termsOf(value), key] }));
  return rows.sort((a, b) => compare(a.terms, b.terms)).map(({ key }) => key);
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
      for (const [name, expected] of Object.entries(scans)) {
        const listed = indexes[name as keyof typeof indexes];
        const longer = listed.length > expected.length ? listed : expected;
        const at = longer.findIndex((_, position) => listed[position] !== expected[position]);
        if (at >= 0) yield `entry ${at} of ${name} is ${listed[at]}, not ${expected[at]}`;
      }
    },
    "unique terms are unique": ({ accounts, payments }) => [
      ...repeated(accounts.values().flatMap(({ email }) => (email === null ? [] : [email]))),
      ...repeated(payments.values().map(({ order }) => order)),
    ],
  },
};
