/** Sessions: concurrent updates, expiry and destruction. */
import { expect, it, vi } from "vitest";
import { openSessions, type Sessions } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { openNode } from "../node/support/nodes.ts";
import { collect } from "../node/support/waiting.ts";

type Fields = { user?: string; cart?: string[]; theme?: string; since?: Date };

const LIFETIME = 60_000;

/** Starts a cluster and opens the same sessions on each node. */
async function start(
  nodes: number,
): Promise<{ cluster: TestCluster; all: readonly Sessions<Fields>[] }> {
  const cluster = await createTestCluster({ nodes });
  const open = cluster.nodes.map(({ kv }) =>
    openSessions<Fields>("sessions", { kv, lifetime: LIFETIME, mark: 2 * LIFETIME }),
  );
  return { cluster, all: await Promise.all(open) };
}

it("merges concurrent updates from all processes, even across a crash", async () => {
  const { cluster, all } = await start(3);
  await using _ = cluster;
  const [a, b, c] = all as [Sessions<Fields>, Sessions<Fields>, Sessions<Fields>];
  const since = new Date(0);
  const id = await a.create({ user: "ada", theme: "dark", since });
  expect(id).toMatch(/^[\w-]{32}$/);

  const changes = [a.update(id, { cart: ["lamp"] }), b.update(id, { theme: undefined })];
  expect(await Promise.all([...changes, c.update(id, { user: "bob" })])).toEqual([
    true,
    true,
    true,
  ]);
  expect(await b.get(id)).toEqual({ user: "bob", cart: ["lamp"], since });

  const leader = await cluster.leaderOf("sessions_0");
  const inFlight = all.map((sessions, at) =>
    sessions.update(id, { [`${at}`]: true } as object).catch(() => null),
  );
  await cluster.kill(leader);
  const results = await Promise.all(inFlight);
  await cluster.settled();
  const [survivor] = all.filter((_, at) => cluster.nodes[at] !== leader);
  expect(await survivor?.update(id, { theme: "light" })).toBe(true);
  const left: Record<string, unknown> = { ...(await survivor?.get(id)) };
  expect(left).toMatchObject({ user: "bob", cart: ["lamp"], theme: "light" });
  results.forEach((done, at) => {
    if (done === true) expect(left[at]).toBe(true);
  });
});

it("keeps a session destroyed despite late requests", async () => {
  const { cluster, all } = await start(2);
  await using _ = cluster;
  const [a, b] = all as [Sessions<Fields>, Sessions<Fields>];
  expect(await a.create("id-1", { user: "ada" })).toBe("id-1");
  await expectCode(() => b.create("id-1", { user: "eve" }), "INVALID_OPTION");
  expect(await a.get("id-1")).toEqual({ user: "ada" });

  expect(await b.destroy("id-1")).toBe(true);
  expect(await b.destroy("id-1")).toBe(false);
  for (const sessions of all) {
    expect(await sessions.update("id-1", { theme: "dark" })).toBe(false);
    expect(await sessions.touch("id-1")).toBe(false);
    await expectCode(() => sessions.create("id-1", {}), "INVALID_OPTION");
    expect(await sessions.get("id-1")).toBeUndefined();
  }
  // The logout came first.
  expect(await a.destroy("id-2")).toBe(false);
  await expectCode(() => b.create("id-2", { user: "ada" }), "INVALID_OPTION");

  cluster.advanceTime(2 * LIFETIME);
  expect(await a.update("id-1", { theme: "dark" })).toBe(false);
  expect(await a.create("id-1", { user: "bob" })).toBe("id-1");
});

it("expires sessions on a sliding TTL", async () => {
  const { cluster, all } = await start(1);
  await using _ = cluster;
  const [sessions] = all as [Sessions<Fields>];
  const short = await sessions.create({ user: "ada" });
  const touched = await sessions.create({ user: "bob" });
  const long = await sessions.create({ user: "eve" }, { lifetime: 10 * LIFETIME });
  expect(new Set((await collect(sessions.all())).map(([id]) => id)).size).toBe(3);

  cluster.advanceTime(LIFETIME / 2);
  await sessions.get(short);
  await sessions.touch(touched);
  // It keeps the lifetime that it was given.
  await sessions.update(long, { theme: "dark" });
  cluster.advanceTime(LIFETIME / 2);
  expect(await sessions.get(short)).toBeUndefined();
  expect(await sessions.get(touched)).toEqual({ user: "bob" });
  cluster.advanceTime(5 * LIFETIME);
  expect(await collect(sessions.all())).toEqual([[long, { user: "eve", theme: "dark" }]]);

  await sessions.clear();
  expect(await collect(sessions.all())).toEqual([]);
  expect(await sessions.touch(long)).toBe(false);
});

it("rejects invalid input", async () => {
  const { cluster, all } = await start(1);
  await using _ = cluster;
  const { kv } = cluster.nodes[0] as (typeof cluster.nodes)[0];
  for (const options of [
    ...[undefined, null, {}, { lifetime: 0 }, { lifetime: "1h" }, { lifetime: Number.NaN }],
    ...[
      { lifetime: 1, mark: -1 },
      { lifetime: 1, lifeTime: 1 },
    ],
  ]) {
    const given = (options ? { kv, ...options } : options) as never;
    await expectCode(() => openSessions("sessions", given), "INVALID_OPTION");
  }
  const [sessions] = all as [Sessions<Fields>];
  const id = await sessions.create({ user: "ada" });
  for (const wrong of [null, undefined, 1, "text", ["user"], new Map()] as object[]) {
    await expectCode(() => sessions.update(id, wrong), "INVALID_OPTION");
    await expectCode(() => sessions.create("id-1", wrong), "INVALID_OPTION");
  }
  for (const wrong of ["", 1, null, undefined] as string[]) {
    await expectCode(() => sessions.get(wrong), "INVALID_OPTION");
    await expectCode(() => sessions.destroy(wrong), "INVALID_OPTION");
  }
  await expectCode(() => sessions.touch(id, { lifetime: -1 }), "INVALID_OPTION");
  await expectCode(() => sessions.touch(id, { ttl: 1 } as object), "INVALID_OPTION");
  await expectCode(() => sessions.update(id, { user: (() => 1) as never }), "DATA_CLONE");
  expect(await sessions.get(id)).toEqual({ user: "ada" });
});

it("does not rewrite a session for calls that change no field", async () => {
  const node = await openNode();
  const sessions = await openSessions("logins", { kv: node.kv, lifetime: 60_000 });
  const text = "a".repeat(500);
  await sessions.create("id", { text, visits: 1 });
  const propose = vi.spyOn(coreOf(node).engine, "propose");
  const written = () => propose.mock.calls.reduce((sum, [, , , length]) => sum + length, 0);
  await sessions.touch("id");
  await sessions.update("id", { visits: 1, absent: undefined });
  await expect(sessions.create("id", {})).rejects.toThrow("has the id");
  expect(written()).toBeLessThan(text.length);
  await sessions.update("id", { visits: 2 });
  expect(written()).toBeGreaterThan(text.length);
});

it("applies the left option once, then the lifetime", async () => {
  const { cluster, all } = await start(1);
  await using _ = cluster;
  const [sessions] = all as [Sessions<Fields>];
  const [day, left] = [86_400_000, 10 * LIFETIME];
  for (const id of ["ended", "touched"]) await sessions.create(id, {}, { lifetime: day, left });
  await sessions.create("shortened", {}, { lifetime: day });
  await sessions.touch("shortened", { left });
  await sessions.touch("touched");
  cluster.advanceTime(left);
  expect(await collect(sessions.all())).toEqual([["touched", {}]]);
  await expectCode(() => sessions.touch("touched", { left: 0 }), "INVALID_OPTION");
});
