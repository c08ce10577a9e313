// Two customers sign up, send each other money and buy the last lamps. A worker sends the receipts,
// and a live counter follows the sales. All of it runs on one store.
import { openStore } from "raft-kv";
import { openQueue } from "raft-kv/parts";
import { indexes, ordersOf, placeOrder, sales, signUp, transfer } from "./shop.mjs";

const store = await openStore({ dataDir: ":memory:", indexes });
/** @type {import("./shop.mjs").Receipts} */
const receipts = await openQueue("receipts", { kv: store.kv });
await store.set(["articles", "lamp"], { price: 10, stock: 5 });
await store.set(["articles", "desk"], { price: 400, stock: 1 });

// A job may run again after a crash, so its effect is safe to repeat.
const worker = receipts.work(async ({ data }) => {
  await store.set(["receipts", data.order], `Thank you, ${data.user}`);
});

// A web server would push each number to the browsers.
const soldOut = (async () => {
  for await (const { article, sold } of sales(store)) {
    if (sold === 5) return `${sold} of ${article} sold`;
  }
  return "closed";
})();

console.log("ada signs up:", await signUp(store, "ada", "ada@example.com"));
console.log("bob signs up with her address:", await signUp(store, "bob", "ada@example.com"));
console.log("bob signs up with his own:", await signUp(store, "bob", "bob@example.com"));

console.log("ada sends bob 30:", await transfer(store, "ada", "bob", 30));
console.log("bob sends ada 500:", await transfer(store, "bob", "ada", 500));

/** @param {string} user @param {string} article */
const order = (user, article) => placeOrder(store, receipts, crypto.randomUUID(), user, article);
const outcomes = await Promise.all(Array.from({ length: 8 }, () => order("ada", "lamp")));
const placed = outcomes.filter((outcome) => outcome === "placed").length;
const refused = outcomes.filter((outcome) => outcome === "sold out").length;
console.log(`eight orders for five lamps: ${placed} placed, ${refused} sold out`);
console.log("bob orders a desk:", await order("bob", "desk"));
console.log("the live counter:", await soldOut);

const sent = new Set();
for await (const { key } of store.watch({ prefix: ["receipts"], present: true })) {
  if (sent.add(String(key)).size === placed) break;
}
await worker.close();
console.log("receipts sent:", await store.count({ prefix: ["receipts"] }));

/** @type {string | undefined} */
let cursor;
do {
  const page = await ordersOf(store, "ada", { limit: 2, cursor });
  console.log("a page of ada's orders:", page.orders.map(({ number }) => number).join(", "));
  cursor = page.cursor;
} while (cursor !== undefined);

const balances = [];
for await (const { key, value } of store.entries({ prefix: ["balances"] })) {
  balances.push(`${key[1]} ${value}`);
}
console.log("balances:", balances.join(", "));
console.log("receipts deleted:", await store.clear({ prefix: ["receipts"] }));
await store.close();
