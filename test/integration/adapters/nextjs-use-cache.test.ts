/** The Next.js `cacheHandlers` contract, on several nodes. */
import { expect, it } from "vitest";
import {
  type ComponentCache,
  type ComponentEntry,
  componentCache,
} from "../../../ts/adapters/nextjs-use-cache.ts";
import type { TestCluster } from "../../../ts/tools/testing/index.ts";
import { onSharedCluster } from "../node/support/shared-cluster.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

let cluster: TestCluster;
let keyspace: string;
let caches: [ComponentCache, ComponentCache, ComponentCache];

onSharedCluster((shared, name) => {
  [cluster, keyspace] = [shared, name];
  caches = cluster.nodes.map(({ kv }) => componentCache(keyspace, { kv })) as typeof caches;
});

function entry(text: string, ...tags: string[]): ComponentEntry {
  const timestamp = performance.timeOrigin + performance.now();
  const times = { stale: 30, timestamp, expire: 3600, revalidate: 60 };
  return { value: new Blob([text]).stream(), tags, ...times };
}

/** Polls for an entry, because a slow reply on a busy machine counts as a miss. */
function waitForEntry(
  cache: ComponentCache,
  key: string,
  ...tags: string[]
): Promise<ComponentEntry> {
  return eventually(`${key} is there`, () => cache.get(key, tags));
}

async function textOf(entry: Promise<ComponentEntry>): Promise<string> {
  return new Response((await entry).value).text();
}

it("shares an entry between processes until one of its tags is revalidated", async () => {
  const [a, b, c] = caches;
  expect(await a.get("price", [])).toBeUndefined();
  const made = entry("10", "lamps");
  await a.set("price", Promise.resolve(made));
  expect(await waitForEntry(b, "price")).toEqual({ ...made, value: expect.any(ReadableStream) });
  for (const cache of [b, b, c]) expect(await textOf(waitForEntry(cache, "price"))).toBe("10");
  expect(await b.getExpiration(["_N_T_/lamps"])).toBe(Number.POSITIVE_INFINITY);

  const long = "argument".repeat(10_000);
  await a.set(long, Promise.resolve(entry("long")));
  expect(await textOf(waitForEntry(b, long))).toBe("long");

  await b.updateTags(["_N_T_/lamps"]);
  expect(await c.get("price", ["_N_T_/lamps"])).toBeUndefined();
  expect(await textOf(waitForEntry(c, "price", "_N_T_/chairs"))).toBe("10");
  await c.updateTags(["lamps"]);
  expect(await a.get("price", [])).toBeUndefined();
});

it("serves stale entries until the profile's expiry", async () => {
  const [a, b] = caches;
  await a.set("price", Promise.resolve(entry("10", "lamps")));
  await b.updateTags(["lamps"], { expire: 600 });
  expect(await waitForEntry(a, "price")).toMatchObject({ revalidate: -1, expire: 3600 });
  cluster.advanceTime(600_000);
  expect(await a.get("price", [])).toBeUndefined();
  await b.set("price", Promise.resolve(entry("20", "lamps")));
  await b.updateTags(["lamps"], {});
  cluster.advanceTime(600_000);
  expect(await waitForEntry(a, "price")).toMatchObject({ revalidate: -1 });
});

it("waits for pending entries and drops broken, dynamic and outdated ones", async () => {
  const [a, b] = caches;
  let finish = (_entry: ComponentEntry) => {};
  const kept = a.set("slow", new Promise((resolve) => (finish = resolve)));
  const early = a.get("slow", []);
  expect(await Promise.race([early, sleep(200).then(() => "waits")])).toBe("waits");
  finish(entry("made"));
  await Promise.all([early, kept]);
  expect(await textOf(waitForEntry(b, "slow"))).toBe("made");

  const failing = new ReadableStream({ pull: () => Promise.reject(new Error("broken")) });
  await a.set("broken", Promise.resolve({ ...entry(""), value: failing }));
  await a.set("dynamic", Promise.resolve({ ...entry("now"), expire: 0 }));
  await a.get("old", []);
  await b.updateTags(["lamps"]);
  await a.set("old", Promise.resolve(entry("10", "lamps")));
  for (const key of ["broken", "dynamic", "old"]) expect(await b.get(key, [])).toBeUndefined();
});

it.each([1, 20])(
  "drops an outdated entry that was requested %i times during rendering",
  async (times) => {
    const [a, b] = caches;
    await a.set("price", Promise.resolve(entry("10", "lamps")));
    await waitForEntry(a, "price");
    const old = entry("20", "lamps");
    for (let left = times; left > 0; left--) {
      await b.updateTags(["lamps"]);
      expect(await a.get("price", [])).toBeUndefined();
    }
    await a.set("price", Promise.resolve(old));
    expect(await b.get("price", [])).toBeUndefined();
    await eventually("a new one is kept", async () => {
      await a.get("price", []);
      await a.set("price", Promise.resolve(entry("30", "lamps")));
      return b.get("price", []);
    });
  },
);

it("survives a node crash", async () => {
  await caches[0].set("price", Promise.resolve(entry("10", "lamps")));
  const leader = await cluster.leaderOf(`${keyspace}_0`);
  await cluster.kill(leader);
  const rest = caches.filter((_, at) => cluster.nodes[at] !== leader);
  for (const cache of rest) expect(await textOf(waitForEntry(cache, "price"))).toBe("10");
  await rest[0]?.updateTags(["lamps"]);
  expect(await rest[1]?.get("price", [])).toBeUndefined();
});

it("rejects unknown options", () => {
  expect(() => componentCache(keyspace, { ttl: 1 } as never)).toThrow(
    expect.objectContaining({ code: "INVALID_OPTION" }),
  );
});

it("drops an outdated entry after its key's version history was evicted", async () => {
  const [a] = caches;
  await a.updateTags(["chairs"]);
  await a.get("price", []);
  const old = entry("10", "lamps");
  await a.updateTags(["lamps"]);
  for (let round = 0; round < 20; round++)
    await Promise.all(Array.from({ length: 500 }, (_, at) => a.get(`${round} ${at}`, [])));
  await a.set("price", Promise.resolve(old));
  expect(await a.get("price", [])).toBeUndefined();
  await eventually("a new one", async () => {
    await a.set("price", Promise.resolve(entry("11", "lamps")));
    return a.get("price", []);
  });
});
