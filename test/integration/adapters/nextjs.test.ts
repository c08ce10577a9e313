/** The Next.js `cacheHandler` contract, on several nodes. */
import { mkdirSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterEach, expect, it, vi } from "vitest";
import {
  type PageCache,
  type PageEntry,
  type PageQuery,
  pageCache,
} from "../../../ts/adapters/nextjs.ts";
import type { TestCluster } from "../../../ts/tools/testing/index.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { onSharedCluster } from "../node/support/shared-cluster.ts";
import { eventually } from "../node/support/waiting.ts";

const PAGE = { kind: "APP_PAGE" };
const DAY_MS = 86_400_000;

let cluster: TestCluster;
let keyspace: string;
/** For each process, a factory of per-request handlers. */
let requests: (() => PageCache)[];

onSharedCluster((shared, name) => {
  [cluster, keyspace] = [shared, name];
  requests = cluster.nodes.map(({ kv }) => {
    const Cache = pageCache(keyspace, { kv });
    return () => new Cache({});
  });
});

afterEach(() => {
  vi.unstubAllEnvs();
});

function page(html: string, ...tags: string[]) {
  const headers = { "x-next-cache-tags": tags.join() };
  return { kind: "APP_PAGE", html, rscData: Buffer.from(html), headers, segmentData: new Map() };
}

/** Polls for an entry, because a slow reply on a busy machine counts as a miss. */
function waitForEntry(cache: PageCache, key: string, query: PageQuery = PAGE): Promise<PageEntry> {
  return eventually(`${key} is there`, async () => (await cache.get(key, query)) ?? undefined);
}

it("shares a page between processes until one of its tags is revalidated", async () => {
  const [a, b, c] = requests.map((request) => request()) as [PageCache, PageCache, PageCache];
  expect(await a.get("/lamps", PAGE)).toBeNull();
  const cacheControl = { revalidate: 60, expire: 3600 };
  await a.set("/lamps", page("1", "lamps", "_N_T_/lamps"), { cacheControl });
  await a.set("/missing", null, {});
  const { lastModified, value, ...rest } = await waitForEntry(b, "/lamps");
  expect([value, rest]).toEqual([page("1", "lamps", "_N_T_/lamps"), { cacheControl }]);
  expect(Buffer.isBuffer((value as ReturnType<typeof page>).rscData)).toBe(true);
  expect(Date.now() - lastModified).toBeLessThan(60_000);
  expect(await waitForEntry(c, "/missing")).toMatchObject({ value: null });

  await c.revalidateTag(["chairs", "_N_T_/lamps"]);
  expect(await a.get("/lamps", PAGE)).toBeNull();
  await a.set("/lamps", page("2", "lamps"), { cacheControl });
  await waitForEntry(c, "/lamps");
  cluster.advanceTime(3_600_000);
  expect(await c.get("/lamps", PAGE)).toBeNull();
  await waitForEntry(c, "/missing");
  cluster.advanceTime(30 * DAY_MS);
  expect(await c.get("/missing", PAGE)).toBeNull();
});

it("checks fetch entries against the requesting page's soft tags", async () => {
  const [a, b] = requests.map((request) => request()) as [PageCache, PageCache];
  const value = { kind: "FETCH", data: { body: "10" }, revalidate: 60 };
  await a.set("key", value, { fetchCache: true, tags: ["price"] });
  const query = (...softTags: string[]) => ({ kind: "FETCH", tags: ["price"], softTags });
  expect(await waitForEntry(b, "key", query("_N_T_/lamps"))).toMatchObject({ value });
  await a.revalidateTag("_N_T_/lamps");
  expect(await b.get("key", query("_N_T_/lamps"))).toBeNull();
  expect(await waitForEntry(b, "key", query("_N_T_/chairs"))).toMatchObject({ value });
  await a.revalidateTag("price");
  expect(await b.get("key", query())).toBeNull();
});

it("drops a page rendered before a revalidation", async () => {
  const [a, b] = requests.map((request) => request()) as [PageCache, PageCache];
  await a.get("/lamps", PAGE);
  await b.revalidateTag("lamps");
  await a.set("/lamps", page("old", "lamps"), {});
  expect(await b.get("/lamps", PAGE)).toBeNull();
});

it("drops an outdated page rendered while the cache was unreachable", async () => {
  const [a, b] = requests.map((request) => request()) as [PageCache, PageCache];
  await a.set("/chairs", page("1"), {});
  await waitForEntry(b, "/chairs");
  cluster.partition(cluster.nodes.slice(0, 1), cluster.nodes.slice(1));
  await eventually("the cut", async () => (await a.get("/chairs", PAGE)) === null);
  expect(await a.get("/lamps", PAGE)).toBeNull();
  cluster.heal();
  await cluster.settled();
  await b.revalidateTag("lamps");
  await waitForEntry(requests[0]!(), "/chairs");
  await a.set("/lamps", page("old", "lamps"), {});
  expect(await b.get("/lamps", PAGE)).toBeNull();
});

it("separates pages by build and shares fetch entries", async () => {
  const [{ kv }] = cluster.nodes as [TestCluster["nodes"][0]];
  const Cache = pageCache(keyspace, { kv });
  const builds = ["first", "second"].map((id) => {
    const directory = join(scratchDirectory(), "server");
    mkdirSync(directory);
    writeFileSync(join(directory, "../BUILD_ID"), id);
    return new Cache({ serverDistDir: directory });
  }) as [PageCache, PageCache];
  await builds[0].set("/lamps", page("1"), {});
  await builds[0].set("key", { kind: "FETCH" }, { fetchCache: true, tags: [] });
  await waitForEntry(builds[0], "/lamps");
  expect(await builds[1].get("/lamps", PAGE)).toBeNull();
  await waitForEntry(builds[1], "key", { kind: "FETCH" });
});

it("survives a node crash, with misses on the crashed node", async () => {
  await requests[0]?.().set("/lamps", page("1", "lamps"), {});
  const leader = await cluster.leaderOf(`${keyspace}_0`);
  await cluster.kill(leader);
  const [one, two, dead] = [...cluster.nodes.keys()]
    .sort((at) => (cluster.nodes[at] === leader ? 1 : -1))
    .map((at) => requests[at]?.()) as [PageCache, PageCache, PageCache];
  await waitForEntry(one, "/lamps");
  await two.revalidateTag("lamps");
  expect(await one.get("/lamps", PAGE)).toBeNull();
  expect(await dead.get("/lamps", PAGE)).toBeNull();
  await dead.set("/lamps", page("2"), {});
  await expect(dead.revalidateTag("lamps")).rejects.toMatchObject({ code: "NOT_ACTIVE" });
});

it("rejects unknown options and is inactive during next build", async () => {
  expect(() => pageCache(keyspace, { ttl: 1 } as never)).toThrow(
    expect.objectContaining({ code: "INVALID_OPTION" }),
  );
  const Cache = pageCache(keyspace, { kv: newNode().kv });
  const request = new Cache({});
  await expect(request.get("/", PAGE)).rejects.toMatchObject({ code: "NOT_ACTIVE" });
  vi.stubEnv("NEXT_PHASE", "phase-production-build");
  await request.set("/", page("1"), {});
  expect(await request.get("/", PAGE)).toBeNull();
});

it("misses in a process of next dev that has no node, and caches in one that has", async () => {
  vi.stubEnv("NODE_ENV", "development");
  const { kv, fleet } = newNode();
  const request = new (pageCache(keyspace, { kv }))({});
  await request.set("/", page("1"), {});
  expect(await request.get("/", PAGE)).toBeNull();
  await fleet.activate("zone");
  await kv.init();
  await request.set("/", page("1"), {});
  await waitForEntry(request, "/");
});

it("drops an outdated page when a request repeats its lookup during rendering", async () => {
  const [a, b] = requests.map((request) => request()) as [PageCache, PageCache];
  await a.revalidateTag("chairs");
  await a.get("/lamps", PAGE);
  await b.revalidateTag("lamps");
  await a.get("/lamps", PAGE);
  for (const html of ["new", "old"]) await a.set("/lamps", page(html, "lamps"), {});
  expect(await b.get("/lamps", PAGE)).toBeNull();
});

const NOTES = "/route-cache/APP_PAGE/46bd/$/notes";

/** Writes a build as Next.js 16.5 does, and returns a factory of handlers for each process. */
function deploy(id: string): (() => PageCache)[] {
  const serverDistDir = join(scratchDirectory(), "server");
  const headers = { "x-next-cache-tags": "notes" };
  const routeCache = { key: NOTES, isFallback: false };
  const files = {
    "../BUILD_ID": id,
    "app/notes.html": id,
    "app/notes.rsc": "rsc",
    "app/notes.segments/_tree.segment.rsc": "tree",
    "app/notes.meta": JSON.stringify({ headers, routeCache, segmentPaths: ["/_tree"] }),
    "app/feed.body": "feed",
    "app/feed.meta": '{"status":200}',
    "pages/old.html": "old",
    "pages/old.json": '{"pageProps":{}}',
  };
  for (const [name, text] of Object.entries(files)) {
    const path = join(serverDistDir, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
    utimesSync(path, new Date(cluster.now), new Date(cluster.now));
  }
  cluster.advanceTime(60_000);
  return cluster.nodes.map(({ kv }) => {
    const Cache = pageCache(keyspace, { kv });
    return () => new Cache({ serverDistDir });
  });
}

/** Polls, because a slow reply on a busy machine counts as an outage. */
function expectNotes(request: (() => PageCache) | undefined, expected: object | null) {
  const polled = expect.poll(() => request!().get(NOTES, PAGE), { timeout: 20_000 });
  return expected === null ? polled.toBeNull() : polled.toMatchObject(expected);
}

it("serves what the build has prerendered, to its own route only", async () => {
  const cache = deploy("built")[0]!();
  expect((await cache.get(NOTES, PAGE))?.value).toMatchObject({
    kind: "APP_PAGE",
    html: "built",
    rscData: Buffer.from("rsc"),
    segmentData: new Map([["/_tree", Buffer.from("tree")]]),
  });
  const feed = await cache.get("/feed", { kind: "APP_ROUTE" });
  expect(feed?.value).toEqual({ kind: "APP_ROUTE", body: Buffer.from("feed"), status: 200 });
  const old = await cache.get("/old", { kind: "PAGES" });
  expect(old?.value).toEqual({ kind: "PAGES", html: "old", pageData: { pageProps: {} } });
  expect(await cache.get(NOTES, { ...PAGE, isFallback: true })).toBeNull();
  for (const key of [NOTES.replace("46bd", "other"), "/../pages/old", "/\0", "/".padEnd(900, "a")])
    expect(await cache.get(key, PAGE)).toBeNull();
});

it("applies only later revalidations to a prerendered page", async () => {
  const [a, b] = deploy("first");
  await a!().revalidateTag("notes", { expire: 3_600 });
  await expectNotes(b, { value: { html: "first" }, cacheControl: { revalidate: 1 } });
  await a!().revalidateTag("notes");
  await expectNotes(b, null);
  cluster.advanceTime(60_000);
  const [next] = deploy("second");
  await next!().revalidateTag("other");
  await expectNotes(next, { value: { html: "second" }, cacheControl: undefined });
});

it("never returns to a prerendered page that was regenerated", async () => {
  const [a, b, c] = deploy("built");
  await a!().set(NOTES, page("regenerated"), {});
  await expectNotes(b, { value: { html: "regenerated" } });
  cluster.advanceTime(30 * DAY_MS);
  await expectNotes(c, null);
});

it("serves a prerendered page in an outage, unless it is known to be outdated", async () => {
  const [a, b] = deploy("built");
  await a!().revalidateTag("notes");
  await expectNotes(a, null);
  await expectNotes(b, null);
  cluster.advanceTime(60_000);
  const [next] = deploy("next");
  await next!().revalidateTag("other");
  await cluster.kill(cluster.nodes[0]!);
  expect(await a!().get(NOTES, PAGE)).toBeNull();
  expect(await next!().get(NOTES, PAGE)).toMatchObject({ value: { html: "next" } });
});

it("keeps entries as stale after a revalidation with a profile, until it expires them", async () => {
  const [a, b] = requests.map((request) => request()) as [PageCache, PageCache];
  await a.set("/lamps", page("1", "lamps"), { cacheControl: { revalidate: false } });
  await a.set("key", { kind: "FETCH" }, { fetchCache: true, tags: ["lamps"] });
  await a.revalidateTag("lamps", { expire: 3_600 });
  const { lastModified, cacheControl } = await waitForEntry(b, "/lamps");
  expect(lastModified + Number(cacheControl?.revalidate) * 1000).toBeLessThan(Date.now());
  expect(cacheControl).toEqual({ revalidate: 1 });
  expect((await waitForEntry(b, "key", { kind: "FETCH" })).lastModified).toBeLessThan(0);
  cluster.advanceTime(3_600_000);
  expect(await b.get("/lamps", PAGE)).toBeNull();
});
