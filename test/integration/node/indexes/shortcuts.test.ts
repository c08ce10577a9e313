/** The work that a store's pages and unique inserts leave out, and what they still guarantee. */
import { afterAll, afterEach, beforeAll, expect, it, vi } from "vitest";
import { decodeValue, encodeValue } from "../../../../ts/base/codec/value.ts";
import { HASH_END, LIST_BYTES_MAX } from "../../../../ts/base/limits.ts";
import { connect, openStore, type Store, type StoreOptions } from "../../../../ts/index.ts";
import { storeModule } from "../../../../ts/parts/store/module.ts";
import type { EncodedResult } from "../../../../ts/replica/machine/machine.ts";
import type { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { UniqueTerms } from "../../../../ts/shard/leader/unique/unique-terms.ts";
import { EVERY_KEY } from "../../../../ts/shard/protocol/requests.ts";
import { createTestCluster, type TestCluster } from "../../../../ts/tools/testing/index.ts";
import { range } from "../listing/support.ts";
import { coreOf, replicaOf } from "../support/internals.ts";
import { readUntil, rolesOf } from "../support/local-reads.ts";
import { eventually, sleep } from "../support/waiting.ts";

const HOUR_MS = 3_600_000;
const BY_OWNER = { owner: ["owner"] };
const BY_EMAIL = { email: { fields: ["email"], unique: true } };

let cluster: TestCluster;
let client: Awaited<ReturnType<typeof connect>>;
let stores = 0;

beforeAll(async () => {
  cluster = await createTestCluster({ options: { balancingInterval: HOUR_MS } });
  client = await connect({ seeds: [cluster.nodes[0]!.address], logger: null });
});
afterEach(() => void vi.restoreAllMocks());
afterAll(async () => {
  await client.close();
  await cluster.close();
});

async function openEverywhere(options: StoreOptions) {
  const name = `shortcuts${stores++}`;
  const open = ({ kv }: { kv: typeof client.kv }) => openStore({ kv, name, ...options });
  for (const node of cluster.nodes) await open(node);
  const nodes = await rolesOf(cluster, name);
  const [leader, follower] = [await open(nodes.leader), await open(nodes.follower)];
  const shard = () => replicaOf(nodes.leader, `${name}_0`).machine as NativeShard;
  return { name, nodes, shard, leader, follower, client: await open(client) };
}

async function keysOf(store: Store, owner: string): Promise<unknown[]> {
  const { entries } = await store.index("owner").list({ prefix: [owner] });
  return entries.map(({ key }) => key);
}

it.each([1, 3])("lists the values of %d shards without running a query", async (shards) => {
  const policy = { minShards: shards, maxShards: shards };
  const { leader, follower, client } = await openEverywhere({ indexes: BY_OWNER, policy });
  const shared = [new Date(5), Buffer.from("é"), new Map([[1n, Uint8Array.of(1)]])];
  const keys = [Uint8Array.of(7), "ключ", ...range(0, 60), ["a", 1]];
  const entries = keys.map((key, at) => ({
    key,
    value: { owner: "ada", at, shared, again: shared },
  }));
  await leader.setMany(entries.map(({ key, value }) => [key, value]));
  const query = vi.spyOn(storeModule, "query");
  for (const store of [leader, follower, client]) {
    const index = store.index("owner");
    const first = await index.list({ limit: 50 });
    const rest = await index.list({ cursor: first.cursor });
    expect([...first.entries, ...rest.entries]).toStrictEqual(entries);
    expect(Object.isFrozen(rest.entries.at(-1)!.key)).toBe(false);
    expect((await index.list({ reverse: true })).entries).toStrictEqual(entries.toReversed());
  }
  expect(query).not.toHaveBeenCalled();
});

it("sends records only to a caller that can read them and wants the values", async () => {
  const { leader, shard } = await openEverywhere({ ordered: true });
  await leader.set("key", "value");
  const read = { type: "list", start: 0, end: HASH_END, ...EVERY_KEY, reverse: false, limit: 9 };
  const ask = (fields: object) => {
    const request = { ...read, bytes: LIST_BYTES_MAX, needsFirst: false, ...fields };
    const reply = decodeValue((shard().query(encodeValue(request)) as EncodedResult).bytes);
    const { entries, records } = reply as { entries: unknown[][]; records?: Buffer };
    return records === undefined ? entries.map((it) => it.slice(1)) : "records";
  };
  expect(ask({ query: "get", takesRecords: true })).toBe("records");
  // As 0.5.0 asks.
  expect(ask({ query: "get" })).toEqual([["key", [0, "value"]]]);
  expect(ask({ takesRecords: true })).toEqual([["key", [0, undefined]]]);
  expect(ask({ query: "get", takesRecords: true, bytes: 1 })).toEqual([]);
});

it("reads pages on a follower, which show each acknowledged write and expiry", async () => {
  const { name, nodes, leader, follower } = await openEverywhere({ indexes: BY_OWNER });
  await leader.set("old", { owner: "ada" });
  const untilLocal = () => readUntil("local", nodes.follower, name, () => keysOf(follower, "ada"));
  await untilLocal();
  for (const key of range(0, 30)) {
    await leader.set(key, { owner: "bob" });
    expect(await keysOf(follower, "bob")).toEqual(range(0, key + 1));
    await Promise.all(range(0, 10).map(() => keysOf(follower, "ada")));
  }
  await leader.set("brief", { owner: "eve" }, { ttl: 100 });
  await sleep(101);
  expect(await keysOf(follower, "eve")).toEqual([]);
  await untilLocal();
});

it("shows a transaction across groups on a follower as soon as it is acknowledged", async () => {
  const policy = { minShards: 2, maxShards: 2 };
  const { name, nodes, follower, client } = await openEverywhere({ indexes: BY_OWNER, policy });
  await readUntil("local", nodes.follower, name, () => keysOf(follower, "nobody"));
  for (const round of range(0, 20)) {
    const operation = client.atomic();
    for (const key of range(0, 12)) operation.set(key, { owner: `owner-${round}` });
    await operation.commit();
    const pages = await Promise.all(range(0, 10).map(() => keysOf(follower, `owner-${round}`)));
    expect(pages).toEqual(pages.map(() => range(0, 12)));
  }
});

it("probes no shard for a free term if there is only one, and still admits one key per term", async () => {
  const { leader, follower, client } = await openEverywhere({ indexes: BY_EMAIL });
  await leader.set("first", { email: "first" });
  const probes = vi.spyOn(UniqueTerms.prototype, "answer");
  await Promise.all(range(0, 100).map((key) => client.set(key, { email: `free-${key}` })));
  expect(probes).not.toHaveBeenCalled();

  const claims = [leader, follower, client, leader].flatMap((store, at) =>
    range(0, 50).map((term) => store.set([at, term], { email: `shared-${term}` })),
  );
  const outcomes = await Promise.allSettled([...claims, client.set("late", { email: "first" })]);
  const codes = outcomes.flatMap((it) => (it.status === "rejected" ? [it.reason.code] : []));
  expect(codes).toEqual(Array(151).fill("UNIQUE_VIOLATION"));
  expect(await leader.index("email").count()).toBe(151);
});

it("stops logging puts in vain while most writes insert a term", async () => {
  const { nodes, shard, client } = await openEverywhere({ indexes: BY_EMAIL });
  const untilPuts = () =>
    eventually("puts", () => client.delete("absent").then(() => shard().takesPuts));
  await untilPuts();
  const allowPuts = vi.spyOn(coreOf(nodes.leader).engine, "allowPuts");
  await Promise.all(range(0, 100).map((key) => client.set(key, { email: `user-${key}` })));
  expect(allowPuts).toHaveBeenCalledWith(shard().group, false);
  await untilPuts();
});
