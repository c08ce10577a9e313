/** The dashboard in a real Chromium. Skipped if none is installed. */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import type { Page } from "playwright-core";
import { describe, expect, test } from "vitest";
import { escapeControls } from "../../../ts/base/escape.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { ODD_KEYSPACES, ODD_NAMES } from "../admin/support/odd-names.ts";
import { generatedAuthorization } from "../admin/support/requests.ts";
import { newClient, openCounts, startMembers } from "../clients/members.ts";
import { mapModule } from "../node/support/modules.ts";
import { newNode, openNode, QUICK, scratchDirectory } from "../node/support/nodes.ts";
import { sumModule } from "../node/support/placement.ts";
import { eventually } from "../node/support/waiting.ts";
import { overflowOf, screenshot, textsOf, useChromium, waitForText } from "./support/chromium.ts";

const TOKEN = "a-token-that-is-long-enough";
const PHONE = 390;

const open = useChromium();

/** The README example's keyspace with its 200 keys. */
async function fill(node: RaftKVNode): Promise<void> {
  await node.kv.registerKeyspace("kv", mapModule, null, { maxShards: 16, maxKeysPerShard: 100 });
  for (let at = 0; at < 200; at++) await node.kv.command("kv", `key-${at}`, { set: at });
}

async function empty(node: RaftKVNode): Promise<void> {
  for (let at = 0; at < 200; at++) await node.kv.command("kv", `key-${at}`, "unset");
}

/** Counts the heat map's colours and its split and merge marker pixels. */
function heatMapPixels(page: Page): Promise<{ colours: number; inked: number }> {
  return page.evaluate(`(() => {
    const canvas = document.querySelector(".waterfall");
    const context = canvas.getContext("2d");
    const pixels = new Uint32Array(
      context.getImageData(0, 0, canvas.width, canvas.height).data.buffer,
    );
    const [red, green, blue] = getComputedStyle(canvas).color.match(/\\d+/g).map(Number);
    const ink = (255 << 24 | blue << 16 | green << 8 | red) >>> 0;
    return { colours: new Set(pixels).size, inked: pixels.filter((one) => one === ink).length };
  })()`);
}

describe("in Chromium", () => {
  test("shows the README example's splits and merges, and contacts no other server", async () => {
    const node = await openNode(QUICK);
    const { address, url } = await node.fleet.dashboard({ port: 0, token: TOKEN });
    const { page, errors, requests } = await open(url);
    await waitForText(page, "#keyspace-list", /There is no keyspace yet/);
    // The token is removed from the URL, where it could be seen or shared.
    expect(page.url()).toBe(`http://${address}/dashboard`);
    await fill(node);
    await waitForText(page, "#keyspace-list tbody", /^kv\s+custom\s+200\s+3\s/);
    const splits = await waitForText(page, "#events", /(Split[^:]*gave half[\s\S]*){2}/);
    expect(splits).toMatch(/kv_0 gave half of its range to kv_67108864/);
    await page.getByRole("link", { name: "kv", exact: true }).click();
    await waitForText(page, "#keyspace-meta", /^3 shards, 200 keys/);
    await waitForText(page, "#policy", /1 to 16 shards\. A shard splits above 100 keys\.$/);
    const band = ".band .shard b";
    const names = `[...document.querySelectorAll("${band}")].map((one) => one.innerText)`;
    await eventually(
      "three pieces",
      async () => (await page.evaluate<string[]>(names)).length === 3,
    );
    expect(await page.evaluate<string[]>(names)).toContain("kv_67108864");
    const title = `document.querySelector(".waterfall").getAttribute("aria-label")`;
    expect(await page.evaluate<string>(title)).toContain("2 splits, 0 merges");
    const picture = await heatMapPixels(page);
    expect(picture.colours).toBeGreaterThan(3);
    expect(picture.inked).toBeGreaterThan(20);
    await waitForText(page, ".charts table", /kv_67108864\s+25 %|kv_67108864\s+50 %/);

    await empty(node);
    await waitForText(page, "#keyspace-meta", /^1 shard, 0 keys/);
    await page.evaluate(`document.querySelector(".charts details:last-of-type").open = true`);
    await waitForText(page, ".charts details:last-of-type table", /Hottest range/);
    await page.goBack();
    await waitForText(page, "#events", /(Merge[\s\S]*){2}/);

    expect(errors).toEqual([]);
    const places = new Set(requests.map((asked) => new URL(asked).origin));
    expect([...places].filter((origin) => origin !== "null")).toEqual([`http://${address}`]);
  });

  test("the overview fits one screen with many keyspaces, and each has its own address", async () => {
    const node = await openNode();
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page, errors } = await open(url, 1366, 768);
    const addKeyspaces = async (from: number, to: number) => {
      for (let at = from; at < to; at++) {
        await node.kv.registerKeyspace(`kv${at}`, mapModule, null, { maxShards: 1 });
      }
      await waitForText(page, "#keyspaces-count", new RegExp(`^${to}$`));
      expect(await overflowOf(page)).toEqual([0, 0]);
    };
    const hiddenPixels = `(({ scrollHeight, clientHeight }) => scrollHeight - clientHeight)(
      document.querySelector("#keyspace-list"))`;
    await addKeyspaces(0, 6);
    expect(await page.isVisible("#transactions")).toBe(false);
    await node.kv.atomic().command("kv0", "a", { set: 1 }).command("kv1", "a", { set: 1 }).commit();
    await waitForText(page, "#transactions", /: 1 commit, 0 conflicts, \d+ retr.* 0 keys locked$/);
    expect(await page.evaluate(hiddenPixels)).toBe(0);
    await addKeyspaces(6, 40);
    expect(await page.evaluate(hiddenPixels)).toBeGreaterThan(0);
    await page.fill("#keyspaces-filter", "kv39");
    await waitForText(page, "#keyspaces-count", /^1 of 40$/);
    await page.getByRole("link", { name: "kv39" }).click();
    await waitForText(page, ".charts table", /kv39_0/);
    expect(page.url()).toBe(`${url.split("#")[0]}#/keyspaces/kv39`);
    expect(await page.title()).toBe("kv39 – raft-kv – raft-kv");
    await page.goBack();
    await waitForText(page, "#keyspaces-count", /^1 of 40$/);
    await page.goForward();
    await page.reload();
    await waitForText(page, ".charts table", /kv39_0/);
    await node.kv.deregisterKeyspace("kv39");
    await waitForText(page, "#keyspace-missing", /^There is no keyspace kv39\.$/);
    await page.goto(`${url}#/no/such/page%`);
    await waitForText(page, "#keyspaces-count", /^39$/);
    expect(errors).toEqual([]);
  });

  test("shows a client's calls, host names, and a keyspace with one shard", async () => {
    const { member, seeds } = await startMembers(3);
    const { url } = await member.fleet.dashboard({ port: 0 });
    const { page, errors } = await open(url);
    await waitForText(page, "#tiles .value", /^0 \/ s$/);
    expect(await page.isVisible("#clients-link")).toBe(false);
    expect(await textsOf(page, ".node .host")).toEqual(Array(3).fill(hostname()));
    const counts = await openCounts(await newClient(seeds));
    for (let at = 0; at < 20; at++) await counts.command(`key-${at}`, "add");
    await waitForText(page, "#tiles .value", /^[1-9]/);
    await page.click("#clients-link");
    await waitForText(
      page,
      "#clients-table tbody",
      new RegExp(`${process.pid}\\s.*\\s20\\s.*client`),
    );
    await waitForText(page, "#clients-page .caption", /are totals/);
    // A phone shows the failures without scrolling.
    await page.setViewportSize({ width: PHONE, height: 844 });
    expect((await textsOf(page, "#clients-table thead th")).indexOf("Failures")).toBe(3);
    await page.goto(`${url}#/keyspaces/counts`);
    await waitForText(page, "#single-tiles > :last-child .value", /^20\s*$/);
    await waitForText(page, "#replicas tbody", /leader/);
    expect(await textsOf(page, "#replicas tbody tr")).toHaveLength(3);
    expect(await page.isVisible(".waterfall")).toBe(false);
    const [load, keys] = await page.locator("#single-tiles .spark").all();
    expect((await load?.boundingBox())?.x).toBe((await keys?.boundingBox())?.x);
    expect(errors).toEqual([]);
  });

  test("a keyspace's page says how full its shard is, and why it split", async () => {
    const node = await openNode({ ...QUICK, dataDir: scratchDirectory(), memory: "64 MiB" });
    const keyspace = await node.kv.openKeyspace("kv", mapModule);
    await node.kv.openKeyspace("other", mapModule);
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page, errors } = await open(`${url}#/keyspaces/kv`);
    await waitForText(page, "#policy", /^Automatic policy/);
    await waitForText(page, ".charts table", /\d+ (Ki)?B of 32 MiB/);
    const value = randomBytes(2 ** 16);
    for (let key = 0; key < 34 * 16; key++) await keyspace.command(key, { set: value });
    await waitForText(page, "#decisions", /split kv_0: it stored 3\d MiB, above the limit/);
    await page.goto(`${url}#/keyspaces/other`);
    await waitForText(page, "#keyspace-title", /^other$/);
    expect(await page.isVisible("#decisions-box")).toBe(false);
    await node.kv.setKeyspacePolicy("other", { maxShards: 1, maxKeysPerShard: 1 });
    for (const key of [1, 2]) await node.kv.command("other", key, { set: key });
    await waitForText(page, "#busy-shards", /^other_0 stays as it is: .*maxShards \(1\)\.$/);
    // The size is in bytes under any policy.
    await waitForText(page, ".charts tbody", /^other_0\s+100 %\s+2\s+[1-9][\d,]* (Ki)?B\s/);
    await screenshot(page, "busy-shard");
    expect(errors).toEqual([]);
  });

  test("a long shard name stays within its part of the hash range", async () => {
    const node = await openNode();
    const name = "thumbnails-of-uploaded-product-images";
    await node.kv.registerKeyspace(name, mapModule, null, { minShards: 2, maxShards: 2 });
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page } = await open(`${url}#/keyspaces/${name}`, PHONE, 844);
    await page.emulateMedia({ reducedMotion: "reduce" });
    await waitForText(page, "#keyspace-meta", /^2 shards/);
    await waitForText(page, ".shard b", /^thumbnails/);
    const widthOf = async (selector: string) =>
      (await page.locator(selector).first().boundingBox())?.width ?? Number.NaN;
    expect(await widthOf(".shard b")).toBeLessThanOrEqual(await widthOf(".shard"));
  });

  test("links to the schedules only if there are schedules", async () => {
    const node = await openNode();
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page, errors } = await open(url);
    await waitForText(page, "#connection", /^Live$/);
    expect(await page.isVisible("#schedules-link")).toBe(false);
    const jobs = await node.kv.openSchedules("jobs");
    await jobs.run("tidy", { every: 86_400_000 }, () => undefined);
    await jobs.run("fails", { every: 100 }, () => {
      throw new Error("no paper");
    });
    await waitForText(page, "#schedules-link", /1 unhealthy/);
    await page.click("#schedules-link");
    await waitForText(page, "#schedules-count", /^2, 1 unhealthy$/);
    await waitForText(page, "#schedules-page tbody tr:first-child", /^fails\s+jobs\s+failed/);
    await waitForText(page, "#schedules-page tbody tr:last-child", /^tidy\s+jobs\s+waiting/);
    expect(errors).toEqual([]);
  });

  test("renders untrusted names as text", async () => {
    const node = newNode({ ...QUICK, clusterName: "<b>one</b>\u202e\ncluster" });
    const zone = "<img src=x>\u2067";
    await node.fleet.activate(zone);
    await node.kv.init();
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page, errors } = await open(url);
    await waitForText(page, "#connection", /^Live$/);
    // Earlier samples lack these keyspaces.
    for (const name of ODD_KEYSPACES) {
      await node.kv.registerKeyspace(name, mapModule, null, { maxShards: 1 });
      await node.kv.command(name, "key", { set: 1 });
    }
    for (const name of ODD_NAMES) {
      await node.fleet.addConsensusGroup(name, 1, { module: sumModule });
    }
    const texts = (selector: string) =>
      page.evaluate<string[]>(
        `[...document.querySelectorAll(${JSON.stringify(selector)})].map((one) => one.textContent)`,
      );
    for (const name of ODD_KEYSPACES) {
      await page.getByRole("link", { name, exact: true }).click();
      await waitForText(page, "#keyspace-meta", /^1 shard, 1 key,/);
      expect(await textsOf(page, "#keyspace-title")).toEqual([name]);
      expect((await overflowOf(page))[0]).toBe(0);
      await page.goBack();
    }
    await page.click("#groups-link");
    const groups = await eventually("all groups", async () => {
      const shown = await texts("#groups tbody th");
      return shown.length === 2 + ODD_KEYSPACES.length + ODD_NAMES.length && shown;
    });
    for (const name of ODD_NAMES) expect(groups).toContain(escapeControls(name));
    expect(await texts("#cluster")).toEqual(["<b>one</b>\\u202e\\ncluster"]);
    expect(await texts(".zone h3")).toEqual(["<img src=x>\\u2067"]);
    expect(await texts("#content img, #content th b, h1 b")).toEqual([]);
    expect(errors).toEqual([]);
  });

  test("prompts for the token, reports a disconnect and reconnects", async () => {
    const node = newNode();
    await node.fleet.activate("zone");
    const { address } = await node.fleet.dashboard({ port: 0, token: TOKEN });
    const { page } = await open(`http://${address}/`);
    const give = (token: string) =>
      page.evaluate(`(() => {
        document.querySelector("#token-text").value = ${JSON.stringify(token)};
        document.querySelector("#token button").click();
      })()`);
    await waitForText(page, "#token", /requires a token/);
    await give("not-the-token-of-it");
    await waitForText(page, "#token-problem", /not the token/);
    await give(TOKEN);
    await waitForText(page, "#connection", /^Live$/);
    await waitForText(page, "#nodes-count", /^1 in 1 zone$/);
    expect(await page.isVisible("#token")).toBe(false);
    await node.close();
    await waitForText(page, "#connection", /^Not live, as of .* Retrying$/);
    await waitForText(page, "#announcer", /connection to the node is lost/);
    await node.fleet.activate("other-zone");
    await waitForText(page, "#connection", /^Live$/);
    await waitForText(page, "#zones", /other-zone/);
  });

  test("says that a token was refused, and accepts one as people paste it", async () => {
    const token = "a+token/that-is-long-enough=";
    const node = await openNode({ admin: { port: 0, token } });
    const url = `http://${node.fleet.adminAddress}/dashboard`;
    const { page } = await open(`${url}#token=not-the-token-of-it`);
    const give = async (text: string) => {
      await page.fill("#token-text", text);
      await page.press("#token-text", "Enter");
    };
    await waitForText(page, "#token-problem", /^This token was refused/);
    await give("“a tökén — with ☃”");
    await page.reload();
    await waitForText(page, "#token-problem", /^This token was refused/);
    await screenshot(page, "token-refused");
    await give(` “${token}”\u200b`);
    await waitForText(page, "#connection", /^Live$/);
    await waitForText((await open(`${url}#token=${token}`)).page, "#connection", /^Live$/);
  });

  test("asks for the token that an admin server has generated", async () => {
    const address = (await openNode({ admin: { port: 0 } })).fleet.adminAddress!;
    const { page } = await open(`http://${address}/dashboard`);
    await waitForText(page, "#token", /requires a token[\s\S]*\.raft-kv/);
    expect(await page.textContent("#token-problem")).toBe("");
    await page.fill("#token-text", generatedAuthorization(address).authorization!.split(" ")[1]!);
    await page.press("#token-text", "Enter");
    await waitForText(page, "#health", /^healthy/);
  });

  test("it fits a phone, has both themes, and works with the keyboard", async () => {
    const node = await openNode(QUICK);
    await fill(node);
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page } = await open(url, PHONE, 844);
    await waitForText(page, "#keyspace-list tbody", /^kv\s+200\s+3\s/);
    expect((await overflowOf(page))[0]).toBe(0);
    const paper = "getComputedStyle(document.body).backgroundColor";
    await page.emulateMedia({ colorScheme: "light" });
    const light = await page.evaluate(paper);
    await page.emulateMedia({ colorScheme: "dark" });
    const dark = await page.evaluate(paper);
    expect(dark).not.toBe(light);
    await waitForText(page, "#theme", /^Light$/);
    await page.evaluate(`document.querySelector("#theme").click()`);
    expect(await page.evaluate(paper)).toBe(light);
    expect(await page.textContent("#theme")).toBe("Dark");

    // Every control has a name and is reachable by Tab, in order.
    const expectTabOrder = async (names: readonly string[]) => {
      for (const name of names) {
        await page.keyboard.press("Tab");
        const focused = await page.evaluate(`(() => {
          const { activeElement: one } = document;
          const name = one.getAttribute("aria-label") ?? one.labels?.[0]?.innerText ?? "";
          const style = getComputedStyle(one.matches("[name=metric]") ? one.nextElementSibling : one);
          return [name.trim() || one.innerText.trim(), style.outlineStyle].join(": ");
        })()`);
        expect(focused).toBe(`${name}: solid`);
      }
    };
    await expectTabOrder([
      ...[
        "Skip to the content",
        "Overview",
        "Groups",
        "healthy",
        "Use dark colours",
        "Rates as a table",
      ],
      ...["Filter the keyspaces by name or type", "List of keyspaces", "kv"],
    ]);
    await page.keyboard.press("Enter");
    await waitForText(page, "#keyspace-meta", /^3 shards/);
    expect((await overflowOf(page))[0]).toBe(0);
    await expectTabOrder([
      ...["Shards", "Keys", "Load", "Shards as a table", "Shards as a table"],
      "Recent history as a table",
    ]);
    await page.press("#skip", "Enter");
    expect(page.url()).toBe(`${url.split("#")[0]}#/keyspaces/kv`);
    // Reduced motion disables animation.
    await page.emulateMedia({ reducedMotion: "reduce" });
    const moves = `getComputedStyle(document.querySelector(".shard")).transitionDuration`;
    expect(await page.evaluate(moves)).toBe("0s");
  });

  test("provides landmarks, headings and labels for screen readers", async () => {
    const node = await openNode(QUICK);
    await fill(node);
    const { url } = await node.fleet.dashboard({ port: 0 });
    const { page } = await open(url);
    const session = await page.context().newCDPSession(page);
    const readTree = async () => {
      const { nodes } = await session.send("Accessibility.getFullAXTree");
      const named = (role: string): string[] =>
        nodes
          .filter((one) => !one.ignored && one.role?.value === role)
          .map((one) => one.name?.value ?? "");
      for (const landmark of ["banner", "main", "contentinfo", "status"]) {
        expect(named(landmark), landmark).toHaveLength(1);
      }
      for (const role of ["image", "button", "link", "searchbox", "region", "radio", "table"]) {
        expect(named(role), role).not.toContain("");
      }
      return named;
    };
    await waitForText(page, "#keyspace-list tbody", /200/);
    expect(new Set((await readTree())("heading"))).toEqual(
      new Set([
        ...["raft-kv", "Rates and latencies of the cluster", "Keyspaces", "Nodes"],
        ...["zone", "Events"],
      ]),
    );
    await page.goto(`${url}#/keyspaces/kv`);
    await waitForText(page, "#keyspace-meta", /200 keys/);
    const named = await readTree();
    expect(new Set(named("heading"))).toEqual(new Set(["raft-kv", "kv", "Shards by hash range"]));
    expect(named("table")).toContain("Shards of kv");
    const pictures = named("image").concat(named("img"));
    expect(pictures.some((name) => name.startsWith("Hash range of kv: "))).toBe(true);
    expect(pictures.some((name) => name.startsWith("Load of kv over"))).toBe(true);
  });
});
