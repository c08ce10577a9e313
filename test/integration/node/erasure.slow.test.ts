/** Deleted data leaves the members' files and the restore points. The tests search the files' bytes. */
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import {
  type Logger,
  type NodeOptions,
  openStore,
  type RaftKVNode,
  type ValuePerKey,
} from "../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { coreOf } from "./support/internals.ts";
import { openNode, scratchDirectory } from "./support/nodes.ts";
import { eventually, sleep, waitForShards } from "./support/waiting.ts";

const PATIENT = { timeout: 45_000, interval: 100 };
const HOUR_MS = 3_600_000;
const OFTEN: NodeOptions = { eraseWithin: "2s" };

/** Sets or deletes a key, and returns the former value. */
const notes: ValuePerKey<string, string, string | null, string | null, null, string> = {
  command: (before, _size, _key, text) => [before ?? null, 1, text ?? undefined, 1],
  query: (text) => [text, 1],
};

function filesIn(folder: string): string[] {
  try {
    const entries = readdirSync(folder, { recursive: true, withFileTypes: true });
    return entries.filter((it) => it.isFile()).map((it) => join(it.parentPath, it.name));
  } catch {
    return filesIn(folder); // A subfolder has just been removed.
  }
}

/** Which of these texts the files in a folder contain. */
function found(folder: string, texts: readonly string[]): string[] {
  try {
    const files = filesIn(folder).filter((it) => !it.endsWith("reserve"));
    const contents = files.map((it) => readFileSync(it));
    return texts.filter((text) => contents.some((it) => it.includes(text)));
  } catch {
    return found(folder, texts); // A file has just been replaced.
  }
}

async function expectFound(folder: string, texts: readonly string[]): Promise<void> {
  await expect.poll(() => found(folder, texts), PATIENT).toEqual(texts);
}

async function expectErased(folder: string, texts: readonly string[]): Promise<void> {
  await expect.poll(() => found(folder, texts), PATIENT).toEqual([]);
}

/** A logger that counts finished passes. */
function passCounter(): { logger: Logger; next(count?: number): Promise<unknown> } {
  let passes = 0;
  const ignore = () => undefined;
  const info = (...args: unknown[]) => {
    if (JSON.stringify(args).includes("erased deleted data")) passes++;
  };
  return {
    logger: { debug: ignore, info, warn: ignore, error: ignore },
    next(count = 1) {
      const wanted = passes + count;
      return eventually("an erasure", () => passes >= wanted);
    },
  };
}

it("an idle cluster erases values, keys, index terms and keyspaces, also beside a dead member", async () => {
  const start = async ({ kv }: RaftKVNode) => ({
    shared: await openStore({ kv, name: "shared", indexes: { mail: ["mail"] } }),
    other: await openStore({ kv, name: "other" }),
    own: await kv.openKeyspace("own", notes, null, { maxShards: 1 }),
  });
  await using cluster = await createTestCluster({ start, options: OFTEN });
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode];
  const { shared, other, own } = await start(first);
  await shared.set("Kdeleted", { mail: "Tdeleted", text: "Vdeleted" });
  await shared.set("changed", { mail: "Tchanged", text: "Vchanged".padEnd(100_000) });
  await shared.set("Kexpired", { text: "Vexpired" }, { ttl: 60_000 });
  await shared.set("Kkept", { mail: "Tkept", text: "Vkept" });
  await other.set("Kdropped", "Vdropped");
  await own.command("Kown", "Vown");
  const gone = ["deleted", "expired", "dropped", "own"].flatMap((it) => [`K${it}`, `V${it}`]);
  gone.push("Tdeleted", "Tchanged", "Vchanged");
  const kept = ["Kkept", "Tkept", "Vkept"];
  for (const { dataDir } of cluster.nodes)
    await expectFound(join(dataDir, "snapshots"), [...gone, ...kept]);

  await cluster.kill(third);
  await shared.delete("Kdeleted");
  await shared.set("changed", { mail: "new" });
  await own.clear();
  await first.kv.deregisterKeyspace("other");
  cluster.advanceTime(60_000);
  for (const { dataDir } of [first, second]) await expectErased(dataDir, gone);
  expect(found(third.dataDir, gone)).toEqual(gone);
  await cluster.restart(third);
  await expectErased(third.dataDir, gone);

  for (const node of cluster.nodes) {
    await cluster.kill(node);
    await cluster.restart(node);
    await expectFound(node.dataDir, kept);
  }
  expect(await (await start(first)).shared.get("Kkept")).toEqual({ mail: "Tkept", text: "Vkept" });
  expect(await first.fleet.admin.verify()).toMatchObject({ verified: true });
});

it("keys that were split off and merged back leave no copy behind", async () => {
  const policy = { minShards: 1, maxShards: 4, mergeThresholdRatio: 0.01, maxKeysPerShard: 10_000 };
  const start = ({ kv }: RaftKVNode) => kv.openKeyspace("notes", notes, null, policy);
  await using cluster = await createTestCluster({ nodes: 1, start, options: OFTEN });
  const [node] = cluster.nodes as [TestNode];
  const keyspace = await start(node);
  const texts = Array.from({ length: 200 }, (_, at) => `<text ${at}>`);
  await Promise.all(texts.map((text, at) => keyspace.command(`${at}`, text)));
  await expectFound(join(node.dataDir, "snapshots"), texts);
  await cluster.split("notes");
  await cluster.split("notes");
  await cluster.merge("notes");
  await waitForShards(node, "notes", 2);
  await keyspace.clear();
  await expectErased(node.dataDir, texts);
});

it("a process that restarts all the time erases incremental snapshots, and then rewrites nothing", async () => {
  const dataDir = scratchDirectory();
  const open = async (options: NodeOptions) => {
    const node = await openNode({ dataDir, memory: "16 MiB", ...options });
    return { node, store: await openStore({ kv: node.kv }) };
  };
  const before = await open({});
  await before.store.set("Kdeleted", "Vdeleted");
  for (let key = 0; key < 300; key++) await before.store.set(key, "x".repeat(100_000));
  await expectFound(join(dataDir, "snapshots"), ["Kdeleted", "Vdeleted"]);
  await before.store.delete("Kdeleted");
  await before.node.close();
  const stamp = join(dataDir, "log/erased");
  const created = readFileSync(stamp, "utf8");
  await (await open({})).node.close();
  expect(readFileSync(stamp, "utf8")).toBe(created);
  expect(found(dataDir, ["Kdeleted", "Vdeleted"])).toHaveLength(2);

  // Default settings, half a day later.
  writeFileSync(stamp, `${Number(created) - 12 * HOUR_MS}`);
  const later = await open({});
  await expectErased(dataDir, ["Kdeleted", "Vdeleted"]);
  await eventually("a new stamp", () => Number(readFileSync(stamp, "utf8")) > Number(created));
  await later.node.close();

  const { logger, next } = passCounter();
  const idle = await open({ ...OFTEN, logger });
  await next(4);
  const written = () =>
    filesIn(dataDir)
      .filter((it) => it !== stamp)
      .map((it) => [it, statSync(it).mtimeMs]);
  const files = written();
  await next(3);
  expect(written()).toEqual(files);
  expect(await idle.store.get(299)).toHaveLength(100_000);
});

it("the results that a quiet shard has stored are erased once their retention has ended", async () => {
  const start = ({ kv }: RaftKVNode) => kv.openKeyspace("notes", notes);
  await using cluster = await createTestCluster({ nodes: 1, start, options: OFTEN });
  const [node] = cluster.nodes as [TestNode];
  const keyspace = await start(node);
  await keyspace.command("Kwith-id", "Vwith-id");
  expect(await keyspace.command("Kwith-id", null, { id: "once" })).toBe("Vwith-id");
  await keyspace.command("Kplain", "Vplain");
  expect(await keyspace.command("Kplain", null)).toBe("Vplain");
  await expectErased(node.dataDir, ["Kplain"]);
  expect(found(node.dataDir, ["Vplain", "Kwith-id", "Vwith-id"])).toHaveLength(3);
  cluster.advanceTime(10 * 60_000);
  await expectErased(node.dataDir, ["Vplain"]);
  expect(await keyspace.command("Kwith-id", null, { id: "once" })).toBe("Vwith-id");

  // Each reading advances the ID clock by at most 20 seconds, and every sweep takes one.
  const [now, core] = [performance.now.bind(performance), coreOf(node)];
  const ids = () => core.engine.shardInfo(core.group("notes_0")?.id ?? -1)?.ids;
  let ahead = 0;
  using _ = vi.spyOn(performance, "now").mockImplementation(() => now() + ahead);
  for (let step = 0; step < 100 && ids() !== 0; step++) {
    ahead += 20_000;
    await sleep(500);
  }
  cluster.advanceTime(10 * 60_000);
  await expectErased(node.dataDir, ["Kwith-id", "Vwith-id"]);
});

it("restore points lose a deleted key, although too little changes to compact them", async () => {
  const to = scratchDirectory();
  const node = await openNode({ backup: { to, every: "1s", keep: "6s" } });
  const store = await openStore({ kv: node.kv });
  await store.setMany([
    ["Kdeleted", "Vdeleted"],
    ["large", "Vkept".padEnd(100_000)],
  ]);
  await expectFound(to, ["Kdeleted", "Vdeleted", "Vkept"]);
  await store.delete("Kdeleted");
  await expectErased(to, ["Kdeleted", "Vdeleted"]);
  expect(found(to, ["Vkept"])).toEqual(["Vkept"]);
});
