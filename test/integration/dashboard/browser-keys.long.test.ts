/** The key browser in a real Chromium. */
import { expect, test } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { READ_TOKEN } from "../admin/support/requests.ts";
import { openNode } from "../node/support/nodes.ts";
import { overflowOf, textsOf, useChromium, waitForText } from "./support/chromium.ts";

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
  await waitForText(page, "#unlock-problem", /read-only; this request requires the data token/);
  await page.fill("#unlock-text", "not-the-token-of-it");
  await page.press("#unlock-text", "Enter");
  await waitForText(page, "#unlock-problem", /missing or wrong/);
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
