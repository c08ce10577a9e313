/** A follower's view of its read lease, through the memory that real engines share. */
import { afterEach, expect, test, vi } from "vitest";
import { HASH_END } from "../../../../ts/base/limits.ts";
import type { NativeEngine } from "../../../../ts/replica/addon/engine.ts";
import { EVENT_TYPE } from "../../../../ts/replica/addon/frames.ts";
import { READ_LEASE_SLOTS, type ReadLease } from "../../../../ts/replica/addon/read-lease.ts";
import { encodeShardPrefix } from "../../../../ts/replica/addon/shard-descriptor.ts";
import { open } from "./support.ts";

const GROUP = 9;
const END = HASH_END - 1;
const WAIT = { timeout: 25_000, interval: 5 };

const opened: NativeEngine[] = [];

afterEach(async () => {
  await Promise.all(opened.splice(0).map((engine) => engine.close()));
});

async function start() {
  const { engine, collector } = await open({ heartbeatInterval: 100, electionTimeout: 1_500 });
  opened.push(engine);
  const address = await engine.listen({ listen: "127.0.0.1:0" });
  await engine.setCluster(1);
  engine.setRoutes(1, "k", new Uint32Array([0]), new Uint32Array([GROUP]));
  return { engine, collector, member: { node: engine.identity().node, address } };
}

/** Creates a shard on two nodes, and returns the follower's lease with a way to write. */
async function startShard() {
  const [leader, follower] = [await start(), await start()];
  const descriptor = encodeShardPrefix({ keyspace: "k", start: 0, end: END });
  await leader.engine.createGroupWith(GROUP, descriptor, [leader.member, follower.member]);
  await follower.collector.until(() => follower.collector.of(EVENT_TYPE.memberWanted).length > 0);
  await follower.engine.bindGroup(GROUP);
  await leader.collector.until(() => leader.collector.of(EVENT_TYPE.leaderReady).length > 0);
  for (const { engine } of [leader, follower]) engine.allowReadLeases(GROUP, "");
  const { engine } = follower;
  const lease = engine.readLease(GROUP) as ReadLease;
  /** Waits until the lease covers the hash, and returns the stamp. */
  const covered = (hash: number) =>
    vi.waitFor(() => {
      engine.requestReadLease(GROUP, 1_000);
      const { stamp } = lease;
      expect(lease.covers(hash, stamp)).toBe(true);
      return stamp;
    }, WAIT);
  /** Commits an entry that deletes a one-byte key. */
  const remove = async (key: number) => {
    const applied = () => leader.collector.of(EVENT_TYPE.entryApplied).length;
    const before = applied();
    const entry = Uint8Array.of(2, 1, 0, 0, 5, 4, 1, key, 0, 0);
    leader.engine.propose(GROUP, before + 1, entry, entry.length);
    await leader.collector.until(() => applied() > before);
  };
  const hashOf = (key: number) => engine.hashKey(1, Uint8Array.of(key))!.hash;
  return { engine, leader, lease, covered, remove, hashOf };
}

test("a host's entry is appended only in the term that the host has seen", async () => {
  const { leader } = await startShard();
  const { engine, collector } = leader;
  const term = collector.of(EVENT_TYPE.leaderReady).at(-1)!.words[0]!;
  const entry = Uint8Array.of(2, 1, 0, 0);
  engine.hostReady(GROUP, term - 1, 0);
  engine.propose(GROUP, 1, entry, entry.length);
  await collector.until(() => collector.of(EVENT_TYPE.entryFailed).length > 0);
  expect(collector.of(EVENT_TYPE.entryApplied)).toEqual([]);
  engine.hostReady(GROUP, term, 0);
  engine.propose(GROUP, 2, entry, entry.length);
  await collector.until(() => collector.of(EVENT_TYPE.entryApplied).length > 0);
});

test("a committed write invalidates the stamps of its key only", async () => {
  const { lease, covered, remove, hashOf } = await startShard();
  const [written, other] = [hashOf(1), hashOf(2)];
  expect(written % READ_LEASE_SLOTS).not.toBe(other % READ_LEASE_SLOTS);
  // A busy machine can interrupt the lease, which invalidates all stamps.
  await vi.waitFor(async () => {
    const stamp = await covered(written);
    await remove(1);
    expect(lease.covers(written, stamp)).toBe(false);
    expect(lease.obstacle(written)).toBe("written");
    expect(lease.covers(other, stamp)).toBe(true);
    expect(lease.horizon).toBeGreaterThan(Date.now());
    expect(lease.horizon).toBeLessThan(Date.now() + 300);
    expect(lease.covers(END, lease.stamp)).toBe(false);
    expect(lease.obstacle(END)).toBe("moved");
  }, WAIT);
  await covered(written);
});

test("a release invalidates all stamps, and a closed replica stays readable as closed", async () => {
  const { engine, lease, covered, hashOf } = await startShard();
  const hash = hashOf(1);
  const stamp = await covered(hash);
  engine.requestReadLease(GROUP, 0);
  expect(lease.covers(hash, lease.stamp)).toBe(false);
  expect(lease.obstacle(hash)).toBe("pending");
  expect(lease.horizon, "a query in progress must treat every TTL as due").toBe(Infinity);
  await covered(hash);
  expect(lease.covers(hash, stamp)).toBe(false);
  await engine.close();
  expect(lease.covers(hash, lease.stamp)).toBe(false);
  expect(lease.obstacle(hash)).toBe("closed");
});

test("other groups have no read lease, and a bad rate is rejected", async () => {
  const { engine } = await start();
  await engine.createGroup(GROUP, new TextEncoder().encode("machine"));
  for (const group of [GROUP, GROUP + 1]) {
    engine.allowReadLeases(group, "");
    engine.requestReadLease(group, 100);
    expect(engine.readLease(group)).toBeNull();
  }
  for (const rate of [-1, Number.NaN])
    expect(() => engine.requestReadLease(GROUP, rate)).toThrow(/readsPerSecond/);
});
