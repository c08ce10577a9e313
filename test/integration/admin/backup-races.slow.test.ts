/** Backups and restores during which a keyspace or a shard's leader changes. */
import { readdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { describe, expect, it, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import type { AdminPorts } from "../../../ts/admin/ports.ts";
import { restoreBackup } from "../../../ts/backup/restoring/restore.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { Leadership } from "../../../ts/shard/leader/leadership.ts";
import { expectCode } from "../node/support/errors.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { collect, eventually, sleep } from "../node/support/waiting.ts";
import { remoteOf } from "./support/requests.ts";

const POLICY = { maxShards: 2 };
const KEYS = Array.from({ length: 50 }, (_, at) => `key-${at}`);

async function fill({ kv }: RaftKVNode, name: string): Promise<void> {
  const counters = await kv.openKeyspace(name, counterModule, null, POLICY);
  await Promise.all(KEYS.map((key) => counters.command(key, "add")));
}

function sourceOf({ fleet }: RaftKVNode): ClusterSource {
  const { lifecycle } = fleet as unknown as { lifecycle: { adminPorts(): AdminPorts } };
  return new ClusterSource(lifecycle.adminPorts());
}

it("a restarted node does not reuse another backup's scan ID", async () => {
  const dataDir = scratchDirectory();
  const before = await openNode({ dataDir });
  await fill(before, "first");
  const { reading } = await sourceOf(before).open({ name: "first" }, 0);
  await before.close();

  const after = await openNode({ dataDir });
  await fill(after, "second");
  const source = sourceOf(after);
  const other = await source.open({ name: "second" }, 0);
  await expectCode(() => source.next(reading), "NO_LEADER");
  await source.close(reading);
  expect(await source.next(other.reading)).toMatchObject({ count: KEYS.length });
});

it("a restore loses no key to a handoff that the leader abandoned", async () => {
  const from = await openNode();
  await fill(from, "kv");
  const directory = join(scratchDirectory(), "backup");
  await from.fleet.admin.backup(directory);
  const { kv, fleet } = await openNode();
  const counters = await kv.openKeyspace("kv", counterModule, null, POLICY);

  const { step } = Leadership.prototype;
  let mayRepeat = false;
  let handOvers = 0;
  using _ = vi.spyOn(Leadership.prototype, "step").mockImplementation(async function (
    this: Leadership,
    command,
  ) {
    if (command.type !== "handOver") return step.call(this, command);
    if (++handOvers > 1) {
      await eventually("the restore", () => mayRepeat);
      return step.call(this, command);
    }
    const reply = step.call(this, command);
    this.flush();
    // Simulates another entry failing to reach the log.
    this.giveUp();
    return reply;
  });
  const split = fleet.admin.split("kv_0");
  await eventually("the hand-over to be repeated", () => handOvers > 1);
  const restored = fleet.admin.restore(directory);
  await Promise.race([restored, sleep(300)]);
  mayRepeat = true;
  await Promise.all([restored, split]);
  expect((await collect(counters.keys())).length).toBe(KEYS.length);
});

/** Removes and re-registers the keyspace before the method's second call. */
function replaceBeforeSecond<T extends object>(node: RaftKVNode, of: T, method: keyof T & string) {
  const methods = of as Record<string, (...given: unknown[]) => Promise<unknown>>;
  const original = methods[method] as (...given: unknown[]) => Promise<unknown>;
  let first: Promise<unknown> | undefined;
  let replaced: Promise<unknown> | undefined;
  return vi.spyOn(methods, method as string).mockImplementation(async function (this: T, ...given) {
    if (first === undefined) {
      first = original.apply(this, given);
      return first;
    }
    replaced ??= first.then(async () => {
      await node.kv.deregisterKeyspace("kv");
      await node.kv.openKeyspace("kv", counterModule, null, POLICY);
    });
    await replaced;
    return original.apply(this, given);
  });
}

describe.each(["the API", "the admin server"])("through %s", (way) => {
  /** A node with keys in two shards, with its backup source and restore target. */
  async function twoShards() {
    const node = await openNode({ admin: { port: 0 } });
    await fill(node, "kv");
    await node.fleet.admin.split("kv_0");
    const directory = join(scratchDirectory(), "backup");
    const { admin } = node.fleet;
    const remote = remoteOf(node.fleet);
    const isHere = way === "the API";
    const backup = () => (isHere ? admin.backup(directory) : saveBackup(remote, directory));
    const restore = () =>
      isHere ? admin.restore(directory) : restoreBackup(directory, remote.target);
    return { node, directory, backup, restore };
  }

  it("a backup fails if its keyspace is removed and registered again", async () => {
    const { node, directory, backup } = await twoShards();
    using _ = replaceBeforeSecond(node, ClusterSource.prototype, "next");
    const { message } = await expectCode(backup, "NO_SUCH_KEYSPACE");
    expect(message).toContain("kv was removed during the backup");
    expect(readdirSync(dirname(directory))).toEqual([]);
  });

  it("a restore fails if its keyspace is replaced, and writes nothing to the new one", async () => {
    const { node, backup, restore } = await twoShards();
    await backup();
    using _ = replaceBeforeSecond(node, ClusterTarget.prototype, "place");
    const { message } = await expectCode(restore, "NO_SUCH_KEYSPACE");
    expect(message).toContain("kv was removed during the restore");
    expect(await collect(node.kv.keys("kv"))).toEqual([]);
    expect(await restore()).toMatchObject({ keyspaces: [{ placed: KEYS.length }] });
  });
});
