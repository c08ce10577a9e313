// Two customers sign up, send each other money and buy the last lamps.
import { openStore } from "raft-kv";
import { ordersOf, placeOrder, signUp, transfer } from "./shop.mjs";

const store = await openStore({ dataDir: ":memory:" });
await store.set(["articles", "lamp"], { price: 10, stock: 5 });
await store.set(["articles", "desk"], { price: 400, stock: 1 });

console.log("ada signs up:", await signUp(store, "ada", "ada@example.com"));
console.log("bob signs up with her address:", await signUp(store, "bob", "ada@example.com"));
console.log("bob signs up with his own:", await signUp(store, "bob", "bob@example.com"));

console.log("ada sends bob 30:", await transfer(store, "ada", "bob", 30));
console.log("bob sends ada 500:", await transfer(store, "bob", "ada", 500));

const outcomes = await Promise.all(
  Array.from({ length: 8 }, () => placeOrder(store, crypto.randomUUID(), "ada", "lamp")),
);
const placed = outcomes.filter((outcome) => outcome === "placed").length;
const soldOut = outcomes.filter((outcome) => outcome === "sold out").length;
console.log(`eight orders for five lamps: ${placed} placed, ${soldOut} sold out`);
console.log("bob orders a desk:", await placeOrder(store, crypto.randomUUID(), "bob", "desk"));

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
await store.close();
