/** `raft-kv index` against a real node. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { defineModel, openStore } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { post, READ_TOKEN, TOKEN } from "../admin/support/requests.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { json, raftKv } from "./support.ts";

async function start() {
  const node = await openNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  const indexes = { age: ["team", "age"], zip: ["address.zip"], seen: ["seenAt"] };
  const store = await openStore({ kv: node.kv, indexes });
  await store.setMany([
    ["ada", { team: "red", age: 36, address: { zip: "10115" }, seenAt: new Date("2026-03-01") }],
    ["42", { team: "red", age: 7, seenAt: new Date("2026-05-01") }],
    [["users", 1n], { team: "red", age: 20 }],
    ["cy", { team: "blue", age: 50, tag: { not: "a term" } }],
  ]);
  const run = (words: string, token = TOKEN) =>
    raftKv(words.split(" "), {
      RAFT_KV_CONNECT: node.fleet.adminAddress!,
      RAFT_KV_ADMIN_TOKEN: token,
    });
  const lines = async (words: string) => {
    const { code, output, errors } = await run(`index ${words}`);
    expect([code, errors]).toEqual([0, ""]);
    return output.split("\n").slice(0, -1);
  };
  return { node, store, run, lines };
}

test("queries and counts by prefix and range, and prints keys as other commands read them", async () => {
  const { store, lines } = await start();
  const tuple = '["users",{"$bigint":"1"}]';
  expect(await lines("query store age red")).toEqual(['"42"', tuple, "ada"]);
  expect(await lines("query store age red --start 8 --end 40 --reverse")).toEqual(["ada", tuple]);
  expect(await lines("query store age red 7 --query get")).toEqual([
    '{"key":"42","value":{"team":"red","age":7,"seenAt":{"$date":"2026-05-01T00:00:00.000Z"}}}',
  ]);
  await store.setMany(Array.from({ length: 1_100 }, (_, age) => [age, { team: "many", age }]));
  expect(await lines("query store age many --limit 1050")).toHaveLength(1_050);
  await store.set("unknown", { team: "many", age: null });
  expect(await lines("count store age many --start 100")).toEqual(["1000"]);
});

test("refuses a term that was evidently meant as another type", async () => {
  const { run, lines } = await start();
  const [number, date, found, later] = await Promise.all([
    run("index query store zip 10115"),
    run("index count store seen --start 2026-04-01"),
    lines('query store zip "10115"'),
    lines('query store seen --start {"$date":"2026-04-01"}'),
  ]);
  expect([number.code, date.code, found, later]).toEqual([2, 2, ["ada"], ['"42"']]);
  expect(number.errors).toContain(`'"10115"' in both quotes`);
  expect(date.errors).toContain(`'{"$date":"2026-04-01"}'`);
});

test("adds an index after confirmation, reports the keys that it omits, and drops it", async () => {
  const { node, run } = await start();
  expect((await run("index add store tag tag")).errors).toContain("pass --yes");
  const added = await run("index add store tag team,tag --yes");
  expect(added).toMatchObject({ code: 3, output: expect.stringMatching(/omits 1 key.*\ncy\n$/) });
  const listed = await run("index list", READ_TOKEN);
  expect(listed.output).toMatch(/^store +tag +team, tag +no +ready +1$/m);
  // Monitoring access shows no keys.
  expect(JSON.stringify(await json(run("index list store --json", READ_TOKEN)))).not.toContain(
    "cy",
  );
  expect((await node.fleet.admin.status()).indexes?.at(-1)).toMatchObject({
    name: "tag",
    progress: 1,
  });
  expect((await run("index drop store tag --yes")).code).toBe(0);
  expect((await node.kv.listIndexes("store")).map(({ name }) => name)).toEqual([
    "age",
    "zip",
    "seen",
  ]);
});

test("adds and reads an index on elements, which refuses too many from every tool", async () => {
  const { node, store, run, lines } = await start();
  await store.set("ada", { team: "red", tags: ["a", "b"] });
  await store.set("bo", { team: "red", tags: ["b"] });
  expect((await run("index add store tag team each:tags --yes")).output).toMatch(
    /^store +tag +team, each:tags +no +ready +0$/m,
  );
  expect(await lines("query store tag red")).toEqual(["ada", "ada", "bo"]);
  const headers = { authorization: `Bearer ${TOKEN}` };
  const ask = async (path: string, body: object) =>
    (await post(node, path, { keyspace: "store", index: "tag", ...body }, headers)).json();
  expect(await ask("/v1/index/add", { fields: ["team", { each: "tags" }] })).toMatchObject({
    isReady: true,
  });
  expect(await ask("/v1/index/count", { prefix: ["red", "b"] })).toEqual({ count: 2 });
  expect(await ask("/dashboard/keys", { prefix: "red" })).toMatchObject({
    entries: [{ key: "ada" }, { key: "bo" }],
  });

  const value = { team: "red", tags: Array(1_001).fill(0) };
  const file = join(scratchDirectory(), "long.ndjson");
  writeFileSync(file, `${JSON.stringify({ key: "long", value })}\n`);
  const refused = { code: 1, errors: expect.stringMatching(/at most 1000 elements/) };
  expect(await run(`set store long ${JSON.stringify(value)} --yes`)).toMatchObject(refused);
  expect(await run(`import ${file} --keyspace store`)).toMatchObject(refused);
  expect(await store.get("long")).toBeUndefined();
});

test("names the cause of each mistake", async () => {
  const { node, run } = await start();
  await openQueue("mail", { kv: node.kv });
  const mistakes = [
    ["query store agee", 1, "Its indexes are: age, zip, seen"],
    ["query store zip a b", 1, "has only the fields address.zip"],
    ["add store age team --yes", 1, "INDEX_CONFLICT"],
    ["add mail own team --yes", 1, "built-in part"],
    ['add store own ["team"] --yes', 2, "as a plain word"],
    ["add store own --yes", 2, "is missing"],
    ["count store age --limit 1", 2, "--limit does not apply"],
    ["query store age", 1, "ACCESS_DENIED", READ_TOKEN],
  ] as const;
  await Promise.all(
    mistakes.map(async ([words, code, message, token]) => {
      const errors = expect.stringContaining(message);
      expect(await run(`index ${words}`, token), words).toMatchObject({ code, errors });
    }),
  );
});

test("a unique index lists its duplicates, and is ready once they are gone", async () => {
  const { store, run } = await start();
  const add = () => run("index add store team team --unique --yes");
  const first = await add();
  expect(first).toMatchObject({
    code: 3,
    output: expect.stringContaining('\n"42" "ada" ["users",'),
  });
  expect((await run("status")).output).toContain("index team of store: uniqueness not confirmed");
  await store.deleteMany(["42", ["users", 1n]]);
  expect(await add()).toMatchObject({ code: 0, output: expect.stringMatching(/yes +ready/) });
  expect((await run('set store bo {"team":"red"} --yes')).errors).toContain("UNIQUE_VIOLATION");
});

test("redefines and reads an index that the node's application has declared otherwise", async () => {
  const { store, lines } = await start();
  await lines("drop store age --yes");
  await lines("add store age age --yes");
  expect(await lines("query store age 50")).toEqual(["cy"]);
  await expect(store.index("age").list()).rejects.toMatchObject({ code: "INDEX_CONFLICT" });
});

test("says that an added index is empty, unless the keyspace is", async () => {
  const { node, run } = await start();
  await openStore({ kv: node.kv, name: "empty" });
  const [misspelt, found, empty] = await Promise.all([
    run("index add store one taem --yes"),
    run("index add store two team --yes"),
    run("index add empty one team --yes"),
  ]);
  const hint = expect.stringContaining("no key of store has the field taem");
  expect(misspelt).toMatchObject({ code: 0, errors: hint });
  expect(found.errors + empty.errors).not.toContain("is empty");
});

test("lists a model's queries for a mistyped one", async () => {
  const { node, run } = await start();
  const queries = { get: () => 1, size: () => 2 };
  const model = defineModel({ initial: () => ({ n: 0 }), commands: {}, queries });
  await node.kv.openKeyspace("things", model, { indexes: { n: ["n"] } });
  const errors = expect.stringMatching(/"zz".*get, size/);
  expect(await run("index query things n --query zz")).toMatchObject({ code: 1, errors });
});
