/** Shows that each invariant of the shop can fail, by damaging the records of a real, sound shop. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createNode } from "raft-kv";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { eventually } from "../../integration/node/support/waiting.ts";
import { restoreWithEachFlag } from "./backups/flags.ts";
import { type Copy, judgeCopy } from "./backups/fresh-node.ts";
import { type Mark, Timeline } from "./backups/timeline.ts";
import { type Books, readBooks } from "./books.ts";
import { priceOf } from "./catalog.ts";
import { ALWAYS, alwaysWithout, judge, SETTLED, unexercised } from "./checker.ts";
import { catalogOf } from "./feature.ts";
import { FEATURES } from "./features/index.ts";
import { type Extent, Journal } from "./journal.ts";
import type { OrderValue } from "./models.ts";
import { KEYSPACES } from "./shop.ts";
import { findStarved } from "./starvation.ts";
import { Workload } from "./workload.ts";
import { writeOnce } from "./writes.ts";

const SETTLING_MS_MAX = 60_000;

const directory = mkdtempSync(join(tmpdir(), "raft-kv-shop-"));
const folder = join(directory, "journals");
const timeline = new Timeline(folder);
const node = createNode({ dataDir: ":memory:", logger: null });
let workload: Workload;
let sound: { books: Books; journal: Journal };

beforeAll(async () => {
  await node.fleet.activate("zone");
  await node.kv.init();
  workload = await Workload.open(
    { folder, name: "0", role: "member", isMixed: false },
    { node, now: () => performance.now() },
  );
  workload.start();
  const needed = ["commit a payment", "see a cancelled order", "deposit", "deliver a category"];
  needed.push("raise a price", "move a barcode", "consume a stream");
  await eventually("some of everything", () => {
    const journal = Journal.read(folder);
    return needed.every((it) => journal.all("reached").some(({ name }) => name === it));
  });
  await workload.actions.stop();
  const catalog = catalogOf(workload.caller);
  const { wanted } = catalog.rollout.at("articles");
  await eventually("the last deployment", async () => (await wanted()) === catalog.deployment);
  await vi.waitFor(async () => expect(await workload.check(true)).toEqual([]), SETTLING_MS_MAX);
  sound = { journal: Journal.read(folder), books: await readBooks(workload.caller.shop) };
});

afterAll(async () => {
  await workload.stop();
  await node.close();
  rmSync(directory, { recursive: true });
});

function orderIn(books: Books, state: OrderValue["state"]): [string, OrderValue] {
  return books.orders.entries().find(([, order]) => order.state === state)!;
}

function firstDeposit(books: Books, journal: Journal) {
  const deposit = journal.all("deposited")[0]!;
  return { ...deposit, account: books.accounts.get(deposit.customer)! };
}

function firstDelivery(books: Books, journal: Journal) {
  const { id } = journal.all("delivered")[0]!;
  return { id, product: books.products.values().find((it) => it.deliveries.includes(id))! };
}

function anyArticle({ catalog }: Books) {
  return catalog.articles.values().next().value!;
}

type Damage = (books: Books, journal: Journal) => unknown;

/** Ways to violate each invariant. */
const DAMAGES: Record<string, Damage[]> = {
  "no process meets a problem": [(_, journal) => journal.record("problem", { text: "INTERNAL" })],
  "acknowledged writes are kept": [
    (books) => books.orders.delete(orderIn(books, "paid")[0]),
    (books) => books.payments.clear(),
    (books) => books.catalog.articles.clear(),
    (books, journal) => firstDeposit(books, journal).account.deposits.splice(0),
    (books, journal) => {
      books.letters.set("letter", { order: orderIn(books, "paid")[0], isSent: false });
      journal.record("acknowledged", { id: "letter", result: null });
    },
  ],
  "rejected writes have no effect": [
    (books, journal) => journal.record("rejected", { id: orderIn(books, "paid")[0] }),
  ],
  "an exact restore brings back the saved writes, and no later one": [
    (_, journal) => journal.record("restored", { saved: ["lost"], later: [] }),
    (books, journal) =>
      journal.record("restored", { saved: [], later: [orderIn(books, "paid")[0]] }),
  ],
  "no ID is applied twice": [
    (books) => orderIn(books, "paid")[1].steps.push("placed"),
    (books, journal) => {
      const { id, account } = firstDeposit(books, journal);
      account.deposits.push(id);
    },
  ],
  "a repeated ID returns the first result": [
    (books, journal) =>
      journal.record("acknowledged", { id: firstDeposit(books, journal).id, result: -1 }),
  ],
  "an alarm fires once, and only while it is set": [
    (books) => orderIn(books, "paid")[1].steps.push("cancelled"),
    (books) => Object.assign(orderIn(books, "cancelled")[1], { payWithinMs: null }),
  ],
  "every alarm fires": [
    (books) => Object.assign(orderIn(books, "cancelled")[1], { state: "open" }),
  ],
  "a bulk command changes each selected key": [
    (books, journal) => firstDelivery(books, journal).product.deliveries.splice(0),
    (_, journal) => journal.record("delivered", { ...journal.all("delivered")[0]!, changed: 9 }),
  ],
  "a bulk command changes no key twice, and no other key": [
    (books, journal) => {
      const { id, product } = firstDelivery(books, journal);
      product.deliveries.push(id);
    },
    (books, journal) => firstDelivery(books, journal).product.deliveries.push("garden-0"),
  ],
  "the stock adds up": [(books) => orderIn(books, "paid")[1].quantity++],
  "deposits keep their order": [
    (books, journal) => firstDeposit(books, journal).account.deposits.unshift("other"),
  ],
  "an expired value stays invisible": [
    (_, journal) => journal.record("cartRead", { id: "late", remainingMs: [5, 0] }),
    (_, journal) => journal.record("cartRead", { id: "back", remainingMs: [null, 5] }),
  ],
  "every TTL ends": [(books) => books.cartCount++],
  "hooks report only committed changes": [
    (books, journal) =>
      journal.record("hooked", { id: orderIn(books, "cancelled")[0], steps: ["placed", "paid"] }),
  ],
  "hooks miss nothing": [(books) => orderIn(books, "paid")[1].steps.push("packed")],
  "indexes equal a scan": [
    (books) => books.indexes.state.pop(),
    (books) => books.indexes.stock.reverse(),
    (books) => books.indexes.email.push("nobody"),
    (books) => books.indexes.paidAt.shift(),
    (books) => books.indexes.order.pop(),
  ],
  "unique terms are unique": [
    (books) => books.payments.set("second", books.payments.values().next().value!),
    (books, journal) => {
      const account = { ...firstDeposit(books, journal).account, email: "a@example.com" };
      books.accounts.set("ada", account).set("bob", account);
    },
  ],
  "indexes on elements equal a scan": [
    (books) => anyArticle(books).tags.push("unlisted"),
    (books) => books.catalog.byTag.push("nothing"),
    (books) => books.catalog.byBarcode.pop(),
  ],
  "unique elements are unique": [
    ({ catalog: { articles } }) =>
      articles.set("copy", articles.values().find(({ labels }) => labels.length > 0)!),
  ],
  "a rename keeps every price": [
    (books) => anyArticle(books).raises.push("unpaid"),
    (books) => {
      const price = priceOf(anyArticle(books));
      Object.assign(anyArticle(books), { price, cents: price });
    },
  ],
  "a ready index on a renamed field equals a scan": [(books) => books.catalog.byPrice!.pop()],
  "the index on a renamed field becomes ready": [
    (books) => Object.assign(books.catalog, { byPrice: null }),
  ],
  "every order has its job": [(books) => books.ordersWithoutJob.push("purchase")],
  "every job has its order": [(_, journal) => journal.record("jobWithoutOrder", { id: "job" })],
  "every job runs": [(books) => Object.assign(orderIn(books, "paid")[1], { steps: ["placed"] })],
  "a read sees every acknowledged write": [
    (books, journal) => {
      const { customer, count, at } = firstDeposit(books, journal);
      journal.record("counted", { customer, count: count - 1, startedAt: at + 1 });
    },
  ],
  "every payment has its order": [
    (books) => books.orders.delete(orderIn(books, "paid")[0]),
    (books) => Object.assign(orderIn(books, "paid")[1], { state: "open" }),
  ],
  "every paid order has its payment": [(books) => books.payments.clear()],
  "payments only move money": [(books) => books.accounts.delete("till")],
  "the balances add up": [
    (books, journal) => firstDeposit(books, journal).account.cents++,
    (books) => books.accounts.delete("till"),
  ],
  "every letter has its order": [
    (books) => books.letters.set("letter", { order: "unknown", isSent: true }),
  ],
  "keys share no object": [
    (books, journal) =>
      Object.assign(firstDeposit(books, journal).account, { address: { street: "other street" } }),
  ],
  "an open-ended range leaves out null": [
    (_, journal) => journal.record("paidSince", { counted: 3, scanned: 2 }),
  ],
  "functions see only the current shape": [
    (books, journal) => Object.assign(firstDeposit(books, journal).account, { balance: "1" }),
  ],
  "a stream has each entry once and in order": [
    (books) => books.feed.set("hooked door", [1, 1]),
    (books) => books.feed.set("hooked door", [1, 3]),
  ],
  "a transaction's entry is in its stream": [(books) => books.feed.clear()],
  "a consumer skips no entry": [
    (_, journal) => journal.record("streamGap", { stream: "direct door", numbers: [2] }),
  ],
  "every count is appended and consumed": [
    (books) => books.feed.get("hooked door")!.push(books.feed.get("hooked door")!.length + 1),
    (books) => books.tallies.set("consumed direct door", -1),
  ],
  "a watch delivers each change once and in order": [
    (_, journal) => journal.record("watched", journal.all("watched").at(-1)!),
    (books, journal) => {
      const [id] = orderIn(books, "paid");
      journal.record("watched", { watch: "gap", id, before: 1, after: 2 });
    },
    (_, journal) => journal.record("watched", { watch: "w", id: "unknown", before: 0, after: 1 }),
  ],
  "watches miss nothing": [(books) => orderIn(books, "paid")[1].steps.push("packed")],
};

it("has a damage for every invariant, and no two invariants share a name", () => {
  expect(Object.keys(DAMAGES).sort()).toEqual(Object.keys(SETTLED).sort());
  const names = FEATURES.flatMap((it) =>
    [it.always, it.eventually].flatMap((all = {}) => Object.keys(all)),
  );
  expect(new Set(names).size).toBe(names.length);
});

it("finds nothing wrong with a sound shop", () => {
  expect(judge(sound.books, sound.journal, SETTLED)).toEqual([]);
});

it.each(Object.entries(DAMAGES))("notices a violation of: %s", (name, damages) => {
  for (const damage of damages) {
    const [books, journal] = [structuredClone(sound.books), sound.journal.copy()];
    damage(books, journal);
    const violations = judge(books, journal, name in ALWAYS ? ALWAYS : SETTLED);
    expect(
      violations.map((it) => it.split(":")[0]),
      String(damage),
    ).toContain(name);
  }
});

it("judges a copy of some keyspaces by the invariants that read no others", () => {
  const books = structuredClone(sound.books);
  books.payments.clear();
  const violated = () =>
    judge(books, sound.journal, alwaysWithout(["payments"])).map((it) => it.split(":")[0]);
  expect(violated()).toEqual([]);
  books.accounts.delete("till");
  expect(violated()).toEqual(["payments only move money"]);
});

it("sets apart the events that a restore has undone, and ignores later ones", () => {
  const own = mkdtempSync(join(tmpdir(), "raft-kv-journal-"));
  onTestFinished(() => rmSync(own, { recursive: true }));
  const journal = Journal.create(own, "caller");
  const [undoneFrom, until] = ["säved", "undone", "later"].map((id) => {
    journal.record("rejected", { id });
    return Journal.extent(own);
  }) as [Extent, Extent, Extent];
  const read = Journal.read(own, { undoneFrom, until }).copy();
  expect(read.all("rejected")).toEqual([{ id: "säved" }]);
  expect(read.ever("rejected")).toEqual([{ id: "undone" }, { id: "säved" }]);
});

it("finds nothing wrong with restores of the sound shop, in place and into a fresh node", async () => {
  const location = join(directory, "sound");
  const mark = timeline.mark();
  expect(await restoreWithEachFlag(node, location)).toEqual([]);
  expect(await workload.check(true)).toEqual([]);
  const copy: Copy = { kind: "backup", location, lacking: [], span: timeline.spanSince(mark) };
  expect(await judgeCopy(copy, folder, false)).toMatchObject({
    violations: [],
    keyspaces: KEYSPACES,
  });
});

it("expects a copy to have a write only if it was acknowledged before the copy began", async () => {
  const location = join(directory, "early");
  const before = timeline.mark();
  await node.fleet.admin.backup(location);
  const { caller } = workload;
  const id = caller.newId("deposit");
  await writeOnce(caller, id, () => caller.shop.accounts.at("ada").deposit(id));
  const judged = (mark: Mark) =>
    judgeCopy(
      { kind: "backup", location, lacking: [], span: timeline.spanSince(mark) },
      folder,
      false,
    );
  const verdicts = await Promise.all([judged(before), judged(timeline.mark())]);
  expect(verdicts.map((it) => it.violations)).toEqual([
    [],
    [`acknowledged writes are kept: violated 1 times: ${id}`],
  ]);
});

it("reads a lost job from the queue itself", async () => {
  const { shop } = workload.caller;
  const form = { customer: "ada", product: "", quantity: 0, payWithinMs: null };
  await shop.orders.at("without a job").place(form);
  expect(await workload.check(false)).toEqual([
    "every order has its job: violated 1 times: without a job",
  ]);
});

it("lists what no member, or no client, has exercised", () => {
  const missing = unexercised(sound.journal, FEATURES);
  expect(missing).toContain("deposit (client)");
  expect(missing).toContain("answer a read under a lease (member)");
  expect(missing).not.toContain("deposit (member)");
});

it("names an action that stops succeeding while others continue", async () => {
  const successes = new Map(Object.entries({ stuck: 3, slow: 0 }));
  let commands = 0;
  const command = async () => successes.set("slow", Math.floor(++commands / 100));
  expect(await findStarved(successes, command, 0)).toEqual(["stuck"]);
});
