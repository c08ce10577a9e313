/** The key browser's routes and the access that they require. */
import { describe, expect, test } from "vitest";
import type { BrowsedKey, BrowsedPage } from "../../../ts/admin/browse-types.ts";
import { DATA_PATHS } from "../../../ts/admin/dashboard/types.ts";
import { BROWSE_PAGE_KEYS, BROWSE_SCAN_KEYS_MAX } from "../../../ts/admin/operations/browse.ts";
import { type Key, openStore, type RaftKVNode } from "../../../ts/index.ts";
import { post, READ_TOKEN, sendRequest, TOKEN } from "../admin/support/requests.ts";
import { startRaftKv } from "../cli/support.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode, QUICK } from "../node/support/nodes.ts";
import { waitForShards } from "../node/support/waiting.ts";

const DATA_TOKEN = "one-that-opens-the-data";
const ADMIN = { admin: { port: 0 } };
const bearer = (token: string) => ({ authorization: `Bearer ${token}` });

async function fill(
  node: RaftKVNode,
  keys: readonly Key[],
  shards = 1,
  ordered = false,
): Promise<void> {
  const policy = { minShards: shards, maxShards: shards };
  const keyspace = await node.kv.openKeyspace("kv", mapModule, null, policy, { ordered });
  await Promise.all(keys.map((key) => keyspace.command(key, { set: 1 })));
}

async function allPages(node: RaftKVNode, prefix = "", keyspace = "kv"): Promise<BrowsedPage[]> {
  const pages: BrowsedPage[] = [];
  for (let cursor: string | null | undefined; cursor !== null; cursor = pages.at(-1)?.cursor) {
    const { status, text } = await post(node, DATA_PATHS.keys, { keyspace, prefix, cursor });
    expect(status, text).toBe(200);
    pages.push(JSON.parse(text));
  }
  return pages;
}

function entriesOf(pages: readonly BrowsedPage[]): BrowsedKey[] {
  return pages.flatMap(({ entries }) => entries);
}

describe("browsing", () => {
  test("finds an index's terms as the table shows them, and as people type them", async () => {
    const node = await openNode(ADMIN);
    const store = await openStore({ kv: node.kv, indexes: { term: ["term"] } });
    const date = new Date("2027-01-31T12:00:00Z");
    const terms = { date, number: 1.5, big: 12n, text: "007", seven: 7, quoted: "Date(1) 2n" };
    await store.setMany(Object.entries(terms).map(([key, term]) => [key, { term }]));
    const found = {
      "Date(2027-01-31T12:00:00.000Z)": "date",
      "[Date(2027-01-31T12:00:00.000Z)]": "date",
      "2027-01-31T13:00+01:00": "date",
      "1.50": "number",
      "12n": "big",
      "[12n]": "big",
      "007": "text",
      "07": "seven",
      '["Date(1) 2n"]': "quoted",
      '"1.50"': undefined,
      "Date(2027-13-45)": undefined,
    };
    for (const [prefix, key] of Object.entries(found)) {
      const body = { keyspace: "store", index: "term", prefix };
      const { status, text } = await post(node, DATA_PATHS.keys, body);
      expect(status, text).toBe(200);
      const keys = entriesOf([JSON.parse(text)]).map((entry) => entry.key);
      expect(keys, prefix).toEqual(key ? [key] : []);
    }
  });

  test("lists every key once, with its shard, in pages that cross shards", async () => {
    const node = await openNode({ ...QUICK, ...ADMIN });
    const keys = Array.from({ length: 230 }, (_, at) => `${at % 3 === 0 ? "a" : "b"}${at}`);
    await fill(node, keys, 4);
    await waitForShards(node, "kv", 4);
    const pages = await allPages(node);
    expect(pages.map(({ entries }) => entries.length)).toEqual([50, 50, 50, 50, 30]);
    const entries = entriesOf(pages);
    expect(entries.map(({ key }) => key).sort()).toEqual([...keys].sort());
    for (const { key, shard } of entries) {
      expect(shard).toBe((await node.fleet.admin.get("kv", key)).shard);
    }
    const filtered = entriesOf(await allPages(node, "a")).map(({ key }) => key);
    expect(filtered.length).toBeGreaterThan(BROWSE_PAGE_KEYS);
    expect(filtered.sort()).toEqual(keys.filter((key) => key.startsWith("a")).sort());
  });

  test("lists an ordered keyspace in key order, without a scan", async () => {
    const node = await openNode({ ...QUICK, ...ADMIN });
    const users = Array.from({ length: 120 }, (_, at) => ["users", at]);
    await fill(node, [...users.map(([, at]) => ["orders", at!]), ...users], 3, true);
    await waitForShards(node, "kv", 3);
    const pages = await allPages(node, '["users"]');
    expect(pages).toMatchObject([50, 50, 20].map((scanned) => ({ order: "key", scanned })));
    expect(entriesOf(pages).map(({ key }) => key)).toEqual(users);
    const foreign = await post(node, DATA_PATHS.keys, { keyspace: "kv", cursor: pages[0]?.cursor });
    expect(foreign.json().error.code).toBe("INVALID_CURSOR");
  });

  test.each([false, true])("matches prefixes by type (ordered: %s)", async (ordered) => {
    const node = await openNode(ADMIN);
    const bytes = (...all: number[]) => new Uint8Array(all);
    await fill(
      node,
      [
        ...["5", "55", "[eu]x", 5, 5n, true, bytes(1), bytes(1, 2), bytes(2)],
        ...[["5", 1], [5, 1], [5n, 1], [[5], 1], ["55", 1], ["5"]],
      ],
      1,
      ordered,
    );
    const keysWith = async (prefix: string) =>
      entriesOf(await allPages(node, prefix))
        .map(({ key }) => JSON.stringify(key))
        .sort();
    expect(await keysWith("5")).toEqual(['"5"', '"55"']);
    expect(await keysWith('"[eu]"')).toEqual(['"[eu]x"']);
    expect(await keysWith('["5"]')).toEqual(['["5",1]']);
    expect(await keysWith("[5]")).toEqual(["[5,1]"]);
    expect(await keysWith("[[5]]")).toEqual(["[[5],1]"]);
    expect(await keysWith('[{"$bigint":"5"}]')).toEqual(['[{"$bigint":"5"},1]']);
    expect(await keysWith('{"$bytes":"AQ=="}')).toEqual(['{"$bytes":"AQ=="}', '{"$bytes":"AQI="}']);
    const all = entriesOf(await allPages(node));
    expect(all).toHaveLength(15);
    for (const entry of all) {
      const found = await post(node, DATA_PATHS.value, { keyspace: "kv", key: entry.key });
      expect(found.json()).toEqual(entry);
    }
  });

  test("bounds the search for a rare prefix, and continues it on the next page", async () => {
    const node = await openNode(ADMIN);
    const others = Array.from({ length: BROWSE_SCAN_KEYS_MAX + 2_000 }, (_, at) => at);
    await fill(node, ["rare", ...others]);
    const pages = await allPages(node, "ra");
    expect(pages.length).toBeGreaterThan(1);
    expect(pages.reduce((sum, { scanned }) => sum + scanned, 0)).toBe(others.length + 1);
    expect(entriesOf(pages).map(({ key }) => key)).toEqual(["rare"]);
  });

  test("shows TTLs and the start of large values, on every node of a cluster", async () => {
    const { nodes } = await startCluster(2, ADMIN);
    await waitForActiveNodes(nodes, 2);
    for (const node of nodes) await node.kv.init();
    const store = await openStore({ kv: nodes[0]!.kv });
    await store.set("large", "x".repeat(2_000_000));
    await store.set("expiring", { at: new Date(0) }, { ttl: 3_600_000 });
    for (const node of nodes) {
      await node.kv.shards("store");
      const [large] = entriesOf(await allPages(node, "large", "store"));
      expect(large).toMatchObject({ text: `"${"x".repeat(199)}`, isTruncated: true, ttl: null });
      const [expiring] = entriesOf(await allPages(node, "exp", "store"));
      expect(expiring?.text).toBe("{ at: Date(1970-01-01T00:00:00.000Z) }");
      expect(expiring?.ttl).toBeGreaterThan(3_000_000);
      expect(expiring?.ttl).toBeLessThanOrEqual(3_601_000);
      const value = (key: string) => post(node, DATA_PATHS.value, { keyspace: "store", key });
      expect((await value("large")).json().text).toHaveLength(65_536);
      expect((await value("missing")).json()).toBeNull();
    }
  });

  test("rejects bad input with the remedy", async () => {
    const node = await openNode(ADMIN);
    await fill(node, []);
    const cases: readonly (readonly [string, object, number, string])[] = [
      [DATA_PATHS.keys, { keyspace: "kw" }, 404, "Did you mean kv?"],
      [DATA_PATHS.keys, { keyspace: 5 }, 400, "keyspace must be a string"],
      [DATA_PATHS.keys, { prefix: 5 }, 400, "prefix must be a string"],
      [DATA_PATHS.keys, { prefix: "[a" }, 400, "looks like JSON"],
      [DATA_PATHS.keys, { prefix: '{"$bigint":"1"}' }, 400, "only strings, arrays and bytes"],
      [DATA_PATHS.keys, { prefix: "[null]" }, 400, "A key is a string"],
      [DATA_PATHS.keys, { cursor: "-1" }, 400, "start from the first page"],
      [DATA_PATHS.keys, { cursor: "999999999" }, 400, "start from the first page"],
      [DATA_PATHS.value, {}, 400, "A key is a string"],
    ];
    for (const [path, body, status, message] of cases) {
      const answer = await post(node, path, { keyspace: "kv", ...body });
      expect([answer.status, answer.json().error.message]).toEqual([
        status,
        expect.stringContaining(message),
      ]);
    }
  });
});

describe("access", () => {
  const BODY = { keyspace: "kv", key: "a" };
  const TOKENS = { token: TOKEN, readToken: READ_TOKEN, dataToken: DATA_TOKEN };

  /** The statuses of both routes for each token. */
  async function statuses(to: RaftKVNode | string, ...tokens: string[]): Promise<string[]> {
    const asked = tokens.map(async (token) => {
      const paths = [DATA_PATHS.keys, DATA_PATHS.value];
      const answers = await Promise.all(paths.map((path) => post(to, path, BODY, bearer(token))));
      return [...new Set(answers.map(({ status }) => status))].join();
    });
    return Promise.all(asked);
  }

  test("the admin server requires the rights of `get`, and the page's own origin", async () => {
    const node = await openNode({ admin: { port: 0, ...TOKENS } });
    await fill(node, ["a"]);
    const got = await statuses(node, "wrong", READ_TOKEN, DATA_TOKEN, TOKEN);
    expect(got).toEqual(["401", "401", "200", "200"]);
    for (const path of Object.values(DATA_PATHS)) {
      const send = async (headers: object) =>
        (await post(node, path, BODY, { ...bearer(TOKEN), ...headers })).status;
      expect(await send({ origin: "http://other.example" })).toBe(401);
      expect(await send({ host: "other.example" })).toBe(401);
      expect(await send({ "content-type": "text/plain" })).toBe(400);
      expect((await sendRequest(node, path, { headers: bearer(TOKEN) })).status).toBe(400);
    }
  });

  test("the application's dashboard serves data only if asked to", async () => {
    const node = await openNode();
    await fill(node, ["a"]);
    const serve = async (options: object) =>
      (await node.fleet.dashboard({ port: 0, ...options })).address;
    const plain = await node.fleet.dashboard({ port: 0 });
    const generated = plain.url.split("#token=")[1]!;
    expect(await statuses(plain.address, "wrong", generated)).toEqual(["401", "403"]);
    expect(await statuses(await serve({ token: TOKEN }), "wrong", TOKEN)).toEqual(["401", "403"]);
    const address = await serve({ data: true, ...TOKENS });
    const got = await statuses(address, "wrong", READ_TOKEN, DATA_TOKEN, TOKEN);
    expect(got).toEqual(["401", "401", "200", "200"]);
    expect((await post(address, "/v1/command", BODY, bearer(TOKEN))).status).toBe(404);
    await expectCode(() => serve({ data: "yes" }), "INVALID_OPTION");
    await expectCode(() => serve({ dataToken: DATA_TOKEN }), "INVALID_OPTION");
  });

  test.each([
    ["the admin token", TOKEN, [], "200"],
    ["the read-only token", READ_TOKEN, [], "403"],
    ["--no-data", TOKEN, ["--no-data"], "403"],
  ])("the CLI's link has at most the CLI's rights: %s", async (_name, token, flags, expected) => {
    const node = await openNode({ admin: { port: 0, ...TOKENS } });
    await fill(node, ["a"]);
    const environment = { RAFT_KV_CONNECT: node.fleet.adminAddress!, RAFT_KV_ADMIN_TOKEN: token };
    const { process: child, ended, line } = startRaftKv(["dashboard", ...flags], environment);
    const url = new URL(await line((text) => text.startsWith("http://")));
    const own = url.hash.slice("#token=".length);
    expect(await statuses(url.host, own, "wrong", TOKEN)).toEqual([expected, "401", "401"]);
    expect((await post(url.host, "/v1/command", BODY, bearer(own))).status).toBe(404);
    child.kill("SIGINT");
    await ended;
  });
});
