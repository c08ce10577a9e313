/** Administration of a single node: manual resharding, tagged JSON and invalid calls. */
import { describe, expect, test, vi } from "vitest";
import type { Json } from "../../../ts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { counterModule, mapModule } from "../node/support/modules.ts";
import { newNode, openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

describe("manual splits and merges", () => {
  test("complete and keep every key", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", counterModule, null, { maxShards: 4 });
    for (let at = 0; at < 50; at++) await kv.command("kv", at, "add");
    expect(await fleet.admin.split("kv_0")).toEqual({ from: "kv_0", to: "kv_67108864" });
    expect(await fleet.admin.split("kv_0")).toEqual({ from: "kv_0", to: "kv_33554432" });
    const shards = await fleet.admin.shards("kv");
    expect(shards.map(({ name }) => name)).toEqual(["kv_0", "kv_33554432", "kv_67108864"]);
    expect(shards.reduce((sum, { keys }) => sum + keys, 0)).toBe(50);
    expect(await fleet.admin.merge("kv_67108864")).toEqual({
      from: "kv_67108864",
      to: "kv_33554432",
    });
    for (let at = 0; at < 50; at++) expect(await kv.query("kv", at, "get")).toBe(1);
  });

  test("do not claim that nothing moved if another transfer has undone them", async () => {
    const node = await openNode();
    const { admin } = node.fleet;
    await node.kv.registerKeyspace("kv", counterModule, null, { maxShards: 4 });
    const core = coreOf(node);
    const command = core.command.bind(core);
    vi.spyOn(core, "command").mockImplementation(async (group, argument, call) => {
      const reply = await command(group, argument, call);
      if ((argument as { type: string }).type === "split")
        await eventually("a merge", () => admin.merge("kv_67108864").then(Boolean, () => false));
      return reply;
    });
    await expect(admin.split("kv_0")).rejects.toMatchObject({ outcome: "unknown" });
  });

  test("are rejected with a specific error code", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", counterModule, null, { maxShards: 2 });
    const { admin } = fleet;
    // An empty shard may be split in advance; a single key cannot be divided.
    await kv.command("kv", "only", "add");
    const one = await expectCode(() => admin.split("kv_0"), "SPLIT_IMPOSSIBLE");
    expect(one).toMatchObject({ shard: "kv_0", outcome: "not applied" });
    await kv.command("kv", "other", "add");
    const both = await Promise.allSettled([admin.split("kv_0"), admin.split("kv_0")]);
    expect(both.filter(({ status }) => status === "fulfilled")).toHaveLength(1);
    expect(both.find(({ status }) => status === "rejected")).toMatchObject({
      reason: { code: "SHARD_BUSY", action: "retry" },
    });
    await expectCode(() => admin.split("kv_67108864"), "SPLIT_IMPOSSIBLE");
    await expectCode(() => admin.merge("kv_0"), "MERGE_IMPOSSIBLE");
    const guess = await expectCode(() => admin.split("kv_1"), "NO_SUCH_SHARD");
    expect(guess.message).toContain("Did you mean kv_0?");
  });
});

describe("keys and values as JSON", () => {
  const values: readonly [Json, unknown][] = [
    [{ a: [1, "two", null, true] }, { a: [1, "two", null, true] }],
    [{ $bigint: "12345678901234567890" }, 12345678901234567890n],
    [{ $bytes: "AQID" }, new Uint8Array([1, 2, 3])],
    [{ $date: "2026-11-25T00:00:00.000Z" }, new Date("2026-11-25T00:00:00.000Z")],
    [{ $map: [["k", { $set: [1, 2] }]] }, new Map([["k", new Set([1, 2])]])],
    [{ $number: "NaN" }, Number.NaN],
    [{ $number: "-0" }, -0],
    [{ $object: [["$date", "no date"]] }, { $date: "no date" }],
    [{ both: { $undefined: true } }, { both: undefined }],
  ];

  test("every value type round-trips", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", mapModule, null, { maxShards: 1 });
    const { admin } = fleet;
    for (const [at, [json, value]] of values.entries()) {
      expect(await admin.command("kv", at, { set: json })).toBe("ok");
      expect(await kv.query("kv", at, "get")).toEqual(value);
      expect(await admin.query("kv", at, "get")).toEqual(json);
      expect(await admin.get("kv", at)).toEqual({
        ...{ found: true, value: json, size: 0, shard: "kv_0" },
      });
    }
    expect(await admin.get("kv", "no such key")).toMatchObject({ found: false, value: null });
  });

  test("repeated references and array holes are expanded up to a limit", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", mapModule, null, { maxShards: 1 });
    const shown = async (set: unknown) => {
      await kv.command("kv", "k", { set });
      return JSON.stringify((await fleet.admin.get("kv", "k")).value);
    };
    const role = { name: "reader", may: ["get", "list"] };
    const rows = Array.from({ length: 20_000 }, (_, id) => ({ id, role }));
    expect(await shown(rows)).toBe(JSON.stringify(rows));
    expect(await shown(Object.assign([], { 2: 1 }))).toBe("[null,null,1]");

    const users = Array.from({ length: 9 }, (_, id) => ({ id, friends: [] as unknown[] }));
    for (const user of users) user.friends = users.filter((other) => other !== user);
    const long = Array(500).fill({ text: "x".repeat(100_000) });
    const sparse = Object.assign([], { 10000000: 1 });
    for (const value of [users, long, sparse]) {
      const text = await shown({ value, last: { is: "there" } });
      expect(text.length).toBeLessThan(20_000_000);
      expect(text.includes('{"$shown":')).toBe(true);
      expect(text.slice(-22)).toBe('"last":{"is":"there"}}');
    }
  });

  test("pagination returns keys of every type exactly once", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", mapModule, null, { maxShards: 2 });
    const keys: Json[] = ["text", 5, true, { $bigint: "7" }, { $bytes: "AA==" }, ["a", 1]];
    for (let at = 0; at < 30; at++) keys.push(`key-${at}`);
    for (const key of keys) await fleet.admin.command("kv", key, { set: 1 });
    const found: Json[] = [];
    for (let from: number | null = 0, pages = 0; from !== null; pages++) {
      expect(pages).toBeLessThanOrEqual(keys.length);
      const page: Awaited<ReturnType<typeof fleet.admin.keys>> = await fleet.admin.keys("kv", {
        from,
        limit: 7,
      });
      found.push(...page.keys);
      from = page.next;
    }
    const sorted = (all: readonly Json[]) => all.map((key) => JSON.stringify(key)).sort();
    expect(sorted(found)).toEqual(sorted(keys));
  });

  test("invalid tags and non-JSON values are rejected with the correct syntax", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", mapModule, null, { maxShards: 1 });
    const put = (set: unknown) => fleet.admin.command("kv", "k", { set } as Json);
    const cyclic: unknown[] = [];
    cyclic.push(cyclic);
    const refused = [
      ...["25.11.2026", "04.03.2026", "Nov 25 2026", "2026-02-30", "soon"].map(($date) => [
        { $date },
        "ISO 8601",
      ]),
      ...["!!", "A", "AQ==AQ=="].map(($bytes) => [{ $bytes }, "base64"]),
      [{ $object: [[{}, 1]] }, "[name,value]"],
      [new Date(), '{"$date":'],
      [new Map(), '{"$map":'],
      [new Uint8Array(1), '{"$bytes":'],
      [cyclic, "circular structure"],
      [JSON.parse("[".repeat(10_000) + "]".repeat(10_000)), "nested"],
    ];
    for (const [set, advice] of refused) {
      expect((await expectCode(() => put(set), "INVALID_ARGUMENT")).message).toContain(advice);
    }
    await expectCode(() => fleet.admin.get("kv", cyclic as Json), "INVALID_ARGUMENT");
    const dates = ["2026-11-25", "2026-11-25 00:30+01:00", "Wed, 25 Nov 2026 00:00:00 GMT"];
    const read = [
      ...[...dates, "+275760-09-13T00:00:00.000Z", "invalid"].map(($date) => [
        { $date },
        new Date($date),
      ]),
      ...["+/8=", "-_8", "+/\n8=\n"].map(($bytes) => [{ $bytes }, new Uint8Array([251, 255])]),
    ];
    for (const [json, value] of read) {
      await put([json, json]);
      expect(await kv.query("kv", "k", "get")).toEqual([value, value]);
    }
  });

  test("undecodable input is rejected before anything is sent", async () => {
    const { fleet, kv } = await openNode();
    await kv.registerKeyspace("kv", mapModule, null, { maxShards: 1 });
    const { admin } = fleet;
    await expectCode(() => admin.command("kv", "k", { $bigint: "12x" }), "INVALID_ARGUMENT");
    await expectCode(() => admin.command("kv", "k", { $nothing: 1 }), "INVALID_ARGUMENT");
    await expectCode(() => admin.get("kv", { $map: [] }), "INVALID_KEY");
    await expectCode(() => admin.get("kw", "k"), "NO_SUCH_KEYSPACE");
    expect(await admin.keys("kv")).toEqual({ keys: [], next: null });
  });
});

describe("invalid calls", () => {
  test("are rejected with typed errors", async () => {
    const inactive = newNode();
    await expectCode(() => inactive.fleet.admin.status(), "NOT_ACTIVE");
    const { fleet } = await openNode();
    const { admin } = fleet;
    await expectCode(() => admin.top(0), "INVALID_ARGUMENT");
    await expectCode(() => admin.shards(""), "INVALID_ARGUMENT");
    await expectCode(() => admin.shards(7 as unknown as string), "INVALID_ARGUMENT");
    const name = await fleet.nodeName();
    // No other node could take over the last node's groups.
    await expectCode(() => admin.drain(name), "INVALID_ARGUMENT");
    await expectCode(() => admin.drain(name, { undo: "false" as never }), "INVALID_OPTION");
    const { safe, reasons } = await admin.safeToStop(name);
    expect(safe).toBe(false);
    expect(reasons[0]?.reason).toContain("only replica");
  });

  test("node and group operations work before init", async () => {
    const node = newNode();
    await node.fleet.activate("zone");
    expect(await node.fleet.admin.status()).toMatchObject({ healthy: true, keyspaces: 0 });
    expect(await node.fleet.admin.groups()).toMatchObject([{ name: "RaftFleet.Fleet" }]);
    await expectCode(() => node.fleet.admin.keyspaces(), "NOT_ACTIVE");
  });
});

test("a sysdump has state, settings and log messages, but no values or secrets", async () => {
  const node = newNode({ admin: { port: 0, token: "a-secret-of-the-test" } });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.registerKeyspace("kv", mapModule, null, { maxShards: 1 });
  await node.kv.command("kv", "a-key-of-the-test", { set: "a-value-of-the-test" });
  const dump = await node.fleet.admin.sysdump();
  const name = await node.fleet.nodeName();
  expect(dump).toMatchObject({
    status: { healthy: true },
    nodes: [{ name }],
    shards: [{ name: "kv_0", keyspace: "kv" }],
    details: { [name]: { settings: { dataDir: ":memory:", admin: { host: "127.0.0.1" } } } },
  });
  const text = JSON.stringify(dump);
  expect(text).not.toContain("of-the-test");
});
