/** The key browser in a real Chromium. */
import { expect, test } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { READ_TOKEN, TOKEN } from "../admin/support/requests.ts";
import { openNode } from "../node/support/nodes.ts";
import { overflowOf, screenshot, textsOf, useChromium, waitForText } from "./support/chromium.ts";

const DATA_TOKEN = "one-that-opens-the-data";
const KEYS = "#/keyspaces/store/keys";
const open = useChromium();

test("pages through keys, filters them by prefix and restores the filter on Back", async () => {
  const node = await openNode();
  const store = await openStore({ kv: node.kv });
  await Promise.all(Array.from({ length: 70 }, (_, at) => store.set(["users", at], at)));
  await store.set("a&b=#?", new Map([[1n, "one"]]), { ttl: 30 * 86_400_000 });
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + KEYS);
  await waitForText(page, "#keys-status", /^Page 1: 50 keys/);
  expect(await overflowOf(page)).toEqual([0, 0]);
  const first = await textsOf(page, "#keys tbody th");
  await page.click("#keys-next");
  await waitForText(page, "#keys-status", /^Page 2: 21 keys/);
  expect(new Set([...first, ...(await textsOf(page, "#keys tbody th"))]).size).toBe(71);
  expect(await page.isDisabled("#keys-next")).toBe(true);
  await page.click("#keys-previous");
  await waitForText(page, "#keys-status", /^Page 1/);
  expect(await textsOf(page, "#keys tbody th")).toEqual(first);

  const search = async (prefix: string) => {
    await page.fill("#prefix", prefix);
    await page.press("#prefix", "Enter");
  };
  await search("a&b=#");
  const row = /^"a&b=#\?"\s+Map\(1\) \{ 1n => "one" \}\s+29 d 23 h\s+store_0$/;
  await waitForText(page, "#keys tbody", row);
  await search("nobody");
  await waitForText(page, "#keys-status", /^No key has this prefix/);
  await search('["users"');
  await waitForText(page, "#keys-problem", /looks like JSON but is invalid/);
  await page.goBack();
  await page.goBack();
  await waitForText(page, "#keys tbody", row);
  await page.reload();
  await waitForText(page, "#keys tbody", row);
  expect(await page.inputValue("#prefix")).toBe("a&b=#");
  expect(errors).toEqual([expect.stringContaining("400")]);
});

test("shows stored markup as text, and truncates long keys and values", async () => {
  const node = await openNode();
  const store = await openStore({ kv: node.kv });
  const markup = "<img src=x><b>bold</b>";
  await store.set(`${markup}\u202e`, { [markup]: `</pre>${markup}\u202e` });
  await store.set("k".repeat(900), "x".repeat(1_000_000));
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + KEYS, 390, 844);
  await page.getByRole("button", { name: markup }).click();
  await waitForText(page, "#detail pre", /bold/);
  expect(await textsOf(page, "#detail-title")).toEqual([`"${markup}\\u202e"`]);
  expect(await textsOf(page, "#detail pre")).toEqual([
    `{\n  "${markup}": "</pre>${markup}\\u202e"\n}`,
  ]);
  expect(await page.locator("body img, #keys b, #detail b").count()).toBe(0);
  await page.keyboard.press("Escape");
  await page.getByRole("button", { name: "kkkk" }).click();
  await waitForText(page, "#detail .caption", /truncated/);
  expect(await textsOf(page, "#detail-title")).toEqual([`"${"k".repeat(900)}"`]);
  expect((await overflowOf(page))[0]).toBe(0);
  await page.click("#detail-close");
  await store.delete("k".repeat(900));
  await page.getByRole("button", { name: "kkkk" }).click();
  await waitForText(page, "#detail", /no longer exists/);
  expect(errors).toEqual([]);
});

test("asks a viewer with the read-only token for one that opens the data", async () => {
  const node = await openNode({ admin: { port: 0, readToken: READ_TOKEN, dataToken: DATA_TOKEN } });
  await (await openStore({ kv: node.kv })).set("name", "private");
  const { page } = await open(`http://${node.fleet.adminAddress}/dashboard#token=${READ_TOKEN}`);
  await page.getByRole("link", { name: "store", exact: true }).click();
  await page.click("#keys-tab");
  await waitForText(
    page,
    "#unlock-problem",
    /monitoring only; this request requires the data token/,
  );
  await page.fill("#unlock-text", "not-the-token-of-it");
  await page.press("#unlock-text", "Enter");
  await waitForText(
    page,
    "#unlock-problem",
    /^This token was refused: the server does not know it.$/,
  );
  expect(await page.content()).not.toContain("private");
  await page.fill("#unlock-text", DATA_TOKEN);
  await page.press("#unlock-text", "Enter");
  await waitForText(page, "#keys tbody", /"private"/);
  // The data token cannot read the stream, so the page must keep both.
  await page.reload();
  await waitForText(page, "#keys tbody", /"private"/);
  await waitForText(page, "#connection", /^Live$/);
});

test("says how to enable the browser on a server without data", async () => {
  const node = await openNode();
  await openStore({ kv: node.kv });
  const { page } = await open((await node.fleet.dashboard({ port: 0 })).url + KEYS);
  await waitForText(page, "#keys-problem", /pass \{ data: true \}/);
  expect(await page.isVisible("#unlock")).toBe(false);
});

test("shows a keyspace's indexes, and searches one by its terms", async () => {
  const node = await openNode();
  const plain = await openStore({ kv: node.kv });
  await plain.set("odd", { team: {}, age: 1 });
  await plain.setMany(Array.from({ length: 70 }, (_, at) => [at, { team: "red", age: 70 - at }]));
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + KEYS);
  await waitForText(page, "#keys-status", /^Page 1/);
  expect([await page.isVisible("#indexes-tab"), await page.isVisible("#key-order")]).toEqual([
    false,
    false,
  ]);
  await openStore({ kv: node.kv, indexes: { age: ["team", "age"], odd: ["<b>x</b>"] } });
  await page.click("#indexes-tab");
  await waitForText(
    page,
    "#indexes tbody",
    /^age\s+team, age\s+no\s+ready\s+odd\s+<b>x<\/b>\s+no\s+ready$/,
  );
  await screenshot(page, "indexes");
  await page.getByRole("link", { name: "age", exact: true }).click();
  await waitForText(
    page,
    "#keys-status",
    /^Page 1: 50 keys, in index order. The index omits 1 key/,
  );
  expect((await textsOf(page, "#keys tbody th")).slice(0, 2)).toEqual(["69", "68"]);
  await screenshot(page, "index-keys");
  const search = async (terms: string) => {
    await page.fill("#prefix", terms);
    await page.press("#prefix", "Enter");
  };
  await search('["red", 7]');
  await waitForText(page, "#keys tbody", /^63\s+\{ team: "red", age: 7 \}\s+none\s+store_0$/);
  await search("blue");
  await waitForText(page, "#keys-status", /^No key has these terms/);
  await search(" red ");
  await waitForText(page, "#keys-status", /^Page 1: 50 keys/);
  await page.click("#keys-next");
  await page.reload();
  await waitForText(page, "#keys-status", /^Page 2: 20 keys, in index order/);
  expect(await page.inputValue("#key-order")).toBe("age");
  await page.setViewportSize({ width: 390, height: 844 });
  expect((await overflowOf(page))[0]).toBe(0);
  await screenshot(page, "index-keys-phone");
  await page.selectOption("#key-order", "");
  await waitForText(page, "#keys-status", /^Page 1: 50 keys, in hash order/);
  expect(errors).toEqual([]);
  await node.kv.dropIndex("store", "age");
  await page.goBack();
  await waitForText(page, "#keys-problem", /has no index age/);
});

test("a pasted link reloads the keys with its token, and Back closes a key's dialog", async () => {
  const node = await openNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  await (await openStore({ kv: node.kv })).set("name", "private");
  const link = (token: string, path = "/dashboard") =>
    `http://${node.fleet.adminAddress}${path}#token=${token}${KEYS}`;
  const { page } = await open(link(TOKEN, "/dashboard/"));
  await waitForText(page, "#keys tbody", /"private"/);
  await page.goto(link(READ_TOKEN));
  await waitForText(page, "#unlock-problem", /requires the admin token/);
  expect(await page.content()).not.toContain("private");
  await page.goto(link(TOKEN));
  await waitForText(page, "#keys tbody", /"private"/);

  await page.click("#keys-tab");
  await page.evaluate(`location.hash = "${KEYS}?prefix=n"`);
  await waitForText(page, "#keys-status", /searched/);
  await page.getByRole("button", { name: "name" }).click();
  await waitForText(page, "#detail pre", /private/);
  await page.goBack();
  await page.locator("#detail").waitFor({ state: "hidden" });
});
