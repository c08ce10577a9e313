/** Choosing and expiring restore points, beside faults, other writers and other clusters. */
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { backupFailed, serializeManifest } from "../../../../ts/backup/format.ts";
import { withBackup } from "../../../../ts/backup/open.ts";
import { areIdsOutdated } from "../../../../ts/backup/points/base.ts";
import { listPoints, type RestorePoint } from "../../../../ts/backup/points/catalog.ts";
import { expirePoints, firstKept } from "../../../../ts/backup/points/expire.ts";
import { filesOf } from "../../../../ts/backup/points/manifest.ts";
import { manifestName, summaryName } from "../../../../ts/backup/points/names.ts";
import type { BackupStorage } from "../../../../ts/backup/storage/storage.ts";
import { openStore } from "../../../../ts/index.ts";
import { range } from "../../node/listing/support.ts";
import { expectCode } from "../../node/support/errors.ts";
import { lifecycleOf } from "../../node/support/internals.ts";
import { openNode } from "../../node/support/nodes.ts";
import { collect, sleep } from "../../node/support/waiting.ts";
import {
  addPoint,
  contentOf,
  dataFilesOf,
  intercepted,
  manifestOf,
  newStorage,
  presentContent,
  writeNext,
} from "./support.ts";

/** A node that counts its points under the key "round". */
async function startSeries(count: number, storage = newStorage()) {
  const node = await openNode();
  const store = await openStore({ kv: node.kv });
  await store.setMany(range(0, 200).map((key) => [key, "x".repeat(100)]));
  const points: RestorePoint[] = [];
  const add = async () => {
    await store.set("round", points.length + 1);
    points.push(await addPoint(node, storage));
    return points.at(-1) as RestorePoint;
  };
  /** Makes the next point but one a full copy. */
  const rewrite = () => store.setMany(range(0, 250).map((key) => [key, "y".repeat(100)]));
  while (points.length < count) await add();
  return { node, store, storage, points, add, rewrite };
}

async function roundAt(location: string, time?: number): Promise<unknown> {
  return (await contentOf(location, { time })).store?.get('"round"')?.[0];
}

/** Expects every listed point to be readable, and returns their rounds. */
async function restorable(storage: BackupStorage): Promise<unknown[]> {
  const rounds: unknown[] = [];
  for (const { location, time } of await listPoints(storage))
    rounds.push(await roundAt(location, time));
  return rounds;
}

/** Expires all points but the newest, and removes their objects. Returns their number. */
async function expireAll(
  storage: BackupStorage,
  { clusterId: series }: RestorePoint,
): Promise<number> {
  const expire = (laterMs: number) =>
    expirePoints(storage, { series, keepMs: 1, now: Date.now() + laterMs });
  return (await expire(1_000)) + (await expire(2_000));
}

async function neededBy(point: RestorePoint): Promise<string[]> {
  const files = (await manifestOf(point)).keyspaces.flatMap(filesOf);
  return files.map(({ file }) => file).sort();
}

/** Lets `count` writes and removals pass, and then fails like a process that was killed. */
function killedAfter(storage: BackupStorage, count: number): BackupStorage {
  let left = count;
  return intercepted(storage, (operation) => {
    if (operation !== "read" && left-- <= 0) throw new Error("killed");
  });
}

it("lists points from their names, and opens the last one up to a time", async () => {
  const { storage, points } = await startSeries(4);
  const reads: string[] = [];
  const counted = intercepted(storage, (_, name) => reads.push(name));
  expect(await listPoints(counted)).toEqual(points);
  expect(reads).toHaveLength(1);
  const [first, second, , last] = points.map(({ time }) => time) as [number, number, 0, number];
  expect(await roundAt(storage.location)).toBe(4);
  expect(await roundAt(storage.location, second)).toBe(2);
  expect(await roundAt(storage.location, second - 1)).toBe(1);
  const { message } = await expectCode(() => roundAt(storage.location, first - 1), "NOT_FOUND");
  const [from, to] = [first, last].map((time) => new Date(time).toISOString());
  expect(message).toContain(`4 points from ${from} to ${to}`);
});

it("a point has every write from before its time, and an earlier time excludes later writes", async () => {
  const { node, store, storage } = await startSeries(1);
  const source = new ClusterSource(lifecycleOf(node).adminPorts());
  const write = async (round: string) => {
    await sleep(2);
    const sentAt = Date.now();
    await store.set("round", round);
    const acknowledgedAt = Date.now();
    await sleep(2);
    return { sentAt, acknowledgedAt };
  };
  const take = source.snapshots.take.bind(source.snapshots);
  let [mistakeAt, missedAt] = [0, 0];
  vi.spyOn(source.snapshots, "take").mockImplementation(async (keyspaces) => {
    mistakeAt = (await write("mistake")).sentAt;
    const cut = await take(keyspaces);
    missedAt = (await write("missed")).acknowledgedAt;
    return cut;
  });
  const point = await addPoint(node, storage, { source });
  expect(point.time).toBeLessThan(missedAt);
  expect(await roundAt(storage.location, mistakeAt)).toBe(1);
  for (const time of [point.time, point.endTime])
    expect(await roundAt(storage.location, time)).toBe("mistake");
  const { startedAt, finishedAt } = await node.fleet.admin.backupStatus(storage.location);
  expect([startedAt, finishedAt].map(Date.parse)).toEqual([point.time, point.endTime]);
});

it("refuses a time in the future, and does not call an empty location damaged", async () => {
  const { storage, add } = await startSeries(0);
  const empty = await expectCode(() => roundAt(storage.location), "BACKUP_DAMAGED");
  expect(empty.message).toMatch(/^there is no backup or restore point in /);
  await add();
  for (const time of [Date.now() + 900_000, Date.now() * 1_000]) {
    const { message } = await expectCode(() => roundAt(storage.location, time), "INVALID_ARGUMENT");
    expect(message).toContain("in the future");
  }
});

it("a time does not choose between clusters, even if only one had a point by then", async () => {
  const { storage, points } = await startSeries(2);
  await startSeries(1, storage);
  const [{ location, time }] = points as [RestorePoint];
  await expectCode(() => roundAt(storage.location, time), "INVALID_ARGUMENT");
  expect(await roundAt(location, time)).toBe(1);
});

it("a writer that is killed at any step leaves only whole points, and no files for good", async () => {
  const { node, store, storage, add } = await startSeries(1);
  const outcomes: boolean[] = [];
  for (let steps = 0; steps <= 3; steps++) {
    await store.set("round", `killed ${steps}`);
    await addPoint(node, killedAfter(storage, steps)).catch(() => undefined);
    outcomes.push((await restorable(storage)).includes(`killed ${steps}`));
    expect(await add()).toMatchObject({ isFull: false });
  }
  expect(outcomes).toEqual([false, false, true, true]);
  const newest = await add();
  expect(dataFilesOf(newest)).toEqual(await neededBy(newest));
  expect(await restorable(storage)).toEqual([1, 2, 3, "killed 2", 4, "killed 3", 5, 6]);
});

it("expiry removes the files of a writer that lost its number and was killed", async () => {
  const { node, store, storage, add } = await startSeries(1);
  await store.set("round", "stale");
  const late = intercepted(storage, (operation, name) => {
    if (operation === "remove") throw new Error("killed");
    return operation === "write" && name.endsWith(".entries") ? add() : undefined;
  });
  await expectCode(() => addPoint(node, late), "BACKUP_FAILED");
  const newest = await add();
  expect(dataFilesOf(newest)).toHaveLength(4);
  const { clusterId: series } = newest;
  expect(await expirePoints(storage, { series, keepMs: 1e9, now: Date.now() })).toBe(0);
  expect(dataFilesOf(newest)).toEqual(await neededBy(newest));
});

it.each(["refuses", "loses"])(
  "attempts leave no pile of files if the storage %s manifests",
  async (how) => {
    const { node, storage, add } = await startSeries(0);
    const failing = intercepted(storage, (operation, name) => {
      if (how === "refuses" && operation === "write" && name.endsWith(".json"))
        throw new Error(how);
    });
    const { write } = failing;
    failing.write = (name, content, options) =>
      name.endsWith(".json") && (content as Uint8Array).length > 0
        ? Promise.reject(new Error(how))
        : write(name, content, options);
    for (let attempt = 0; attempt < 4; attempt++) {
      await expectCode(() => addPoint(node, failing), "BACKUP_FAILED");
      const names = (await collect(storage.list(""))).map(({ name }) => name);
      expect(names.filter((name) => name.endsWith(".entries"))).toHaveLength(1);
    }
    expect(await listPoints(storage)).toEqual([]);
    await add();
    const point = await add();
    expect(dataFilesOf(point)).toEqual(await neededBy(point));
    expect(await restorable(storage)).toEqual([1, 2]);
  },
);

it("an expired point stays readable for a restore that has begun", async () => {
  const { storage, points, add, rewrite } = await startSeries(1);
  await rewrite();
  await add();
  const { clusterId: series } = await add();
  const [keepMs, now] = [1, Date.now() + 1_000];
  await withBackup(storage.location, { time: points[0]?.time }, async (backup) => {
    for (const expired of [2, 0])
      expect(await expirePoints(storage, { series, keepMs, now })).toBe(expired);
    await backup.verify();
    await expirePoints(storage, { series, keepMs, now: now + keepMs });
    await expectCode(() => backup.verify(), "BACKUP_DAMAGED");
  });
});

it("a backup at the same location counts as one more state in time", async () => {
  const { node, store, storage, add } = await startSeries(0);
  await store.set("round", "backup");
  const savedAt = Date.parse((await node.fleet.admin.backup(storage.location)).finishedAt);
  const [first, last] = [await add(), await add()];
  expect(await roundAt(storage.location)).toBe(2);
  expect(await roundAt(storage.location, first.time)).toBe(1);
  expect(await roundAt(storage.location, first.time - 1)).toBe("backup");

  rmSync(last.location, { recursive: true });
  const [foreign] = (await startSeries(1, storage)).points;
  const { message } = await expectCode(() => roundAt(storage.location), "INVALID_ARGUMENT");
  expect(message).toContain(foreign?.location);
  expect(await roundAt(storage.location, savedAt)).toBe("backup");
});

it("a time that a clock passed twice is refused, and each point's own time selects it", async () => {
  const { storage, points } = await startSeries(4);
  for (const [at, time] of [100, 200, 110, 210].entries()) {
    const manifest = await manifestOf(points[at] as RestorePoint);
    const pathOf = (name: string) => join(points[at]?.location as string, name);
    rmSync(pathOf(summaryName(manifest)));
    writeFileSync(
      pathOf(manifestName(at + 1)),
      serializeManifest({ ...manifest, time, endTime: time }),
    );
  }
  expect(await restorable(storage)).toEqual([1, 2, 3, 4]);
  expect(await roundAt(storage.location, 105)).toBe(1);
  expect(await roundAt(storage.location, 300)).toBe(4);
  const { message } = await expectCode(() => roundAt(storage.location, 150), "INVALID_ARGUMENT");
  expect(message).toMatch(/00\.100Z \(point 1\), \S+00\.110Z \(point 3\)/);
});

it("a passing read error fails the attempt, and only a lasting one has a file replaced", async () => {
  const { node, storage } = await startSeries(2);
  const failing = (ending: string) =>
    intercepted(storage, (operation, name) => {
      if (operation === "read" && name.endsWith(ending)) throw new Error("input/output error");
    });
  for (const ending of [".entries", ".json"]) {
    await expectCode(() => addPoint(node, failing(ending)), "BACKUP_FAILED");
    const next = await writeNext(node, storage);
    expect(next).toMatchObject({ point: { uploadedBytes: 0 }, incident: undefined });
  }
  expect(await writeNext(node, failing(".entries"), { history: { failures: 3 } })).toMatchObject({
    point: { isFull: true },
    incident: expect.stringContaining("input/output error"),
  });
});

it("the requests for a point, and the names that they list, do not grow with the history", async () => {
  const { node, store, storage } = await startSeries(0);
  const cost = async () => {
    let count = 0;
    const counted = intercepted(storage, () => count++);
    counted.list = async function* (...given) {
      const objects = await collect(storage.list(...given));
      count += 1 + objects.length;
      yield* objects;
    };
    await store.setMany(range(0, 200).map((key) => [key, `${Math.random()}`.padEnd(110)]));
    await addPoint(node, counted);
    return count;
  };
  const costs: number[] = [];
  while (costs.length < 16) costs.push(await cost());
  expect(Math.max(...costs.slice(-6))).toBeLessThanOrEqual(Math.max(...costs.slice(0, 6)));
});

it("says that the history is gone, and begins a new one", async () => {
  const { node, storage, add } = await startSeries(2);
  rmSync(storage.location, { recursive: true });
  const { incident } = await writeNext(node, storage);
  expect(incident).toMatch(/is gone, .*0000000002\.json is missing/);
  await add();
  expect(await restorable(storage)).toEqual([2, 3]);
});

it.each([false, true])(
  "never continues the series of a copy, which has expired the common points: %s",
  async (expires) => {
    const { node, store, storage, points, add } = await startSeries(1);
    const [common] = points as [RestorePoint];
    const history = { last: { ...common, to: storage.location }, attempts: [] };
    const copied = await add();
    if (expires) await expireAll(storage, copied);
    await store.set("round", "live");
    const { point, incident } = await writeNext(node, storage, { history });
    expect(point).toMatchObject({ location: `${common.location}.2`, number: 1, isFull: true });
    expect(incident).toContain(`This cluster continues in ${point.location}`);
    expect(await writeNext(node, storage)).toMatchObject({
      point: { location: point.location, uploadedBytes: 0 },
      incident: undefined,
    });
    expect([await roundAt(copied.location), await roundAt(point.location)]).toEqual([2, "live"]);
    const restore = () => node.fleet.admin.restore(storage.location, { time: Date.now() });
    expect((await expectCode(restore, "INVALID_ARGUMENT")).message).toContain(point.location);
  },
);

it("continues after its own points, although it never heard that they were committed", async () => {
  const { node, storage, points } = await startSeries(1);
  const history = { last: { ...(points[0] as RestorePoint), to: storage.location } };
  await addPoint(node, storage, { history });
  const beforeCommit = () => Promise.reject(new Error("killed"));
  for (let count = 0; count < 6; count++)
    await expectCode(() => addPoint(node, storage, { history, beforeCommit }), "BACKUP_FAILED");
  expect(await writeNext(node, storage, { history })).toMatchObject({
    point: { location: points[0]?.location, number: 3, isFull: false },
    incident: undefined,
  });
});

it("saves idempotency keys in full again once the shards may have expired some", () => {
  const saved = (bytes: number) => ({
    ids: [{ count: 1, file: "", sha256: "", bytes }],
    idsTime: 0,
  });
  expect(areIdsOutdated(saved(5e6), 9 * 60_000)).toBe(false);
  expect(areIdsOutdated(saved(5e6), 11 * 60_000)).toBe(true);
  expect(areIdsOutdated(saved(5e3), 11 * 60_000)).toBe(false);
});

it("expiry that is killed at any step leaves only whole points, and can be repeated", async () => {
  const { storage, add, rewrite } = await startSeries(2);
  await rewrite();
  await add();
  expect(await add()).toMatchObject({ isFull: true });
  const newest = await add();
  for (let steps = 0, isDone = false; !isDone; steps++) {
    const copy = newStorage();
    cpSync(storage.location, copy.location, { recursive: true });
    isDone = await expireAll(killedAfter(copy, steps), newest).then(Boolean, () => false);
    expect(await restorable(copy)).toEqual(steps === 0 ? [1, 2, 3, 4, 5] : [5]);
    await expireAll(copy, newest);
    const [left] = (await listPoints(copy)) as [RestorePoint];
    expect(dataFilesOf(left)).toEqual(await neededBy(newest));
  }
});

it("expiry skips the grace period only in a storage that is full", async () => {
  const { storage, points } = await startSeries(3);
  let removals = 0;
  const refusing = (code: string) =>
    intercepted(storage, (operation) => {
      if (operation === "remove") removals++;
      if (operation === "write" && removals === 0)
        throw backupFailed("it cannot be written", Object.assign(new Error(code), { code }));
    });
  await expectCode(() => expireAll(refusing("EIO"), points[0] as RestorePoint), "BACKUP_FAILED");
  expect(removals).toBe(0);
  expect(await expireAll(refusing("ENOSPC"), points[0] as RestorePoint)).toBe(2);
  expect(await restorable(storage)).toEqual([3]);
});

it.each([false, true])("a paused writer adds no point (expiry meanwhile: %s)", async (expires) => {
  const { node, store, storage, add, rewrite } = await startSeries(1);
  await store.set("round", "stale");
  const beforeCommit = async () => {
    await rewrite();
    await add();
    const newest = await add();
    if (expires) await expireAll(storage, newest);
  };
  const { message } = await expectCode(
    () => addPoint(node, storage, { beforeCommit }),
    "BACKUP_FAILED",
  );
  expect(message).toContain("another writer");
  await add();
  expect(await restorable(storage)).toEqual(expires ? [3, 4] : [1, 2, 3, 4]);
});

it("expiry leaves the files of a running attempt alone", async () => {
  const { node, store, storage, points } = await startSeries(2);
  await store.set("round", 3);
  const beforeCommit = async () => void (await expireAll(storage, points[0] as RestorePoint));
  await addPoint(node, storage, { beforeCommit });
  expect(await restorable(storage)).toEqual([2, 3]);
});

const DAMAGE: Record<string, (path: string) => void> = {
  lost: (path) => rmSync(path),
  truncated: (path) => writeFileSync(path, readFileSync(path).subarray(0, 50)),
  altered: (path) => writeFileSync(path, readFileSync(path).fill(7, 100, 104)),
};

it.each(Object.keys(DAMAGE))(
  "a %s object is named, and later points do without it",
  async (kind) => {
    const { node, storage, add } = await startSeries(2);
    const target = await openNode();
    for (const object of ["bottom", "top", "manifest"] as const) {
      await add();
      const point = await add();
      const files = await neededBy(point);
      const name = { bottom: files[0], top: files.at(-1), manifest: manifestName(point.number) }[
        object
      ];
      const path = join(point.location, name as string);
      DAMAGE[kind]?.(path);
      const restore = () => target.fleet.admin.restore(storage.location);
      expect((await expectCode(restore, "BACKUP_DAMAGED")).message).toContain(path);
      expect(await target.fleet.admin.keyspaces()).toEqual([]);
      expect((await writeNext(node, storage)).incident).toContain(path);
      expect(await contentOf(storage.location)).toEqual(await presentContent(node));
    }
  },
);

it("keeps the points of two clusters with one name apart", async () => {
  const first = await startSeries(2);
  const { storage } = first;
  const second = await startSeries(0, storage);
  await second.node.fleet.admin.restore(first.points[0]?.location as string, { exact: true });
  const [own, foreign] = [await second.add(), await first.add()];
  await expireAll(storage, await second.add());
  expect(await restorable(storage)).toHaveLength(4);
  expect(own.clusterName).toBe(foreign.clusterName);

  const { admin } = second.node.fleet;
  for (const time of [undefined, own.time - 1]) {
    const restore = () => admin.restore(storage.location, { time, exact: true });
    const { message } = await expectCode(restore, "INVALID_ARGUMENT");
    expect(message).toContain(`${own.location} (this cluster: 1 point`);
    expect(message).toContain(`${foreign.location} (cluster "${foreign.clusterName}": 3 points`);
  }
  await admin.restore(foreign.location, { exact: true });
  expect(await second.store.get("round")).toBe(3);
  await admin.restore(storage.location, { time: Date.now(), exact: true });
  expect(await second.store.get("round")).toBe(2);
});

it.each([
  ["a steady clock", (minute: number) => minute, 100, 40],
  ["a jump ahead", (minute: number) => (minute > 90 ? minute + 1e6 : minute), 1e6 + 100, 54],
  ["a jump back", (minute: number) => (minute > 90 ? minute - 1e3 : minute), 100 - 1e3, 39],
  ["a wrong clock at expiry", (minute: number) => minute, 1e6, 55],
])("an hour's retention keeps most of an hour with %s", (_, clock, now, first) => {
  const points = range(1, 101).map((number) => ({ number, time: clock(number) * 60_000 }));
  expect(firstKept(points, { keepMs: 3_600_000, now: now * 60_000 })).toBe(first);
});
