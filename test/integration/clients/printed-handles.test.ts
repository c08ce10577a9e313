/** A handle that ends up in a log reveals neither the node's credentials nor stored values. */
import { expect, it } from "vitest";
import { openStore, type RaftKVClient, type RaftKVNode } from "../../../ts/index.ts";
import * as parts from "../../../ts/parts/index.ts";
import { newClient, openCounts, startMembers } from "./members.ts";

const MARKER = "s3cret";
const hidden = (name: string) => `${MARKER}-${MARKER}-${MARKER}-${name}`;

/** The paths by which a logger, which follows enumerable properties, reaches the marker. */
function revealing(handles: object): string[] {
  const paths = new Map<unknown, string>([[handles, ""]]);
  for (const [value, path] of paths) {
    if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) continue;
    const isCollection = value instanceof Map || value instanceof Set;
    for (const [name, child] of Object.entries(isCollection ? [...value] : value))
      paths.getOrInsert(child, `${path}.${name}`);
  }
  const isSecret = (value: unknown) => typeof value === "string" && value.includes(MARKER);
  return [...paths].filter(([value]) => isSecret(value)).map(([, path]) => path);
}

async function expectNothingRevealed(node: RaftKVNode | RaftKVClient): Promise<void> {
  const { kv } = node;
  const store = await openStore({ kv });
  await store.set("card", hidden("value"));
  await store.get("card");
  const counts = await openCounts(node);
  await counts.command("a", "add");
  const locks = await parts.openLocks("locks", { kv });
  await using lock = await locks.acquire("door");
  const queue = await parts.openQueue("jobs", { kv });
  await using worker = queue.work(() => undefined);
  const streams = await parts.openStreams("changes", { kv });
  await using channels = await parts.openChannels("news", { kv });
  const watch = counts.watch({ present: true });
  await watch[Symbol.asyncIterator]().next();
  const cache = await parts.openCache("pages", { kv, lifetime: 60_000 });
  const handles = { node, kv, store, counts, locks, lock, queue, worker, streams, channels, cache };
  const consumer = streams.consume("audit", () => undefined);
  await using visit = await (await parts.openPresence("rooms", { kv })).join("lobby", "ada", {});
  const others = { watch, consumer, visit, atomic: kv.atomic(), keys: counts.keys() };
  expect(revealing({ ...handles, ...others })).toEqual([]);
  await consumer.close();
  await store.transaction((tx) => expect(revealing({ tx })).toEqual([]));
  await kv.transaction(async (tx) => {
    await tx.command(counts, "a", "add");
    expect(revealing({ tx })).toEqual([]);
  });
  await kv.snapshot([counts], async (snapshot) => {
    await snapshot.query(counts, "a", "get");
    expect(revealing({ snapshot, view: snapshot.keyspace(counts) })).toEqual([]);
  });
}

it("prints the handles of a member and of a client without credentials or values", async () => {
  const clientSecret = hidden("client");
  const { member, seeds } = await startMembers(1, {
    secret: hidden("cluster"),
    clientSecret,
    roles: { reader: { secret: hidden("role"), read: ["counts"] } },
    admin: { port: 0, token: hidden("full"), readToken: hidden("read") },
  });
  await expectNothingRevealed(member);
  await expectNothingRevealed(await newClient(seeds, { clientSecret }));
});

it("prints a store that has its own node without credentials", async () => {
  const admin = { port: 0, token: hidden("full") };
  await using store = await openStore({ dataDir: ":memory:", logger: null, admin });
  expect(revealing({ store })).toEqual([]);
});
