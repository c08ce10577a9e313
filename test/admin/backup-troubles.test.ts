/** Backups and restores while something happens to the leader of a shard between two of their steps. */
import { join } from "node:path";
import { expect, it, vi } from "vitest";
import { ClusterSource } from "../../ts/admin/backup/source.ts";
import type { AdminPorts } from "../../ts/admin/ports.ts";
import type { RaftKVNode } from "../../ts/index.ts";
import { Leadership } from "../../ts/leader/leadership.ts";
import { expectCode } from "../node/support/errors.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { collect, eventually, sleep } from "../node/support/waiting.ts";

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

it("a backup gets no entries of another one from a node that was started again", async () => {
  const dataDir = scratchDirectory();
  const before = await openNode({ dataDir });
  await fill(before, "first");
  const { reading } = await sourceOf(before).open("first", 0);
  await before.close();

  const after = await openNode({ dataDir });
  await fill(after, "second");
  const source = sourceOf(after);
  const other = await source.open("second", 0);
  await expectCode(() => source.next(reading), "NO_LEADER");
  await source.close(reading);
  expect(await source.next(other.reading)).toMatchObject({ count: KEYS.length });
});

it("a restore loses no key to a hand-over that its leader had given up", async () => {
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
    // As after another entry that did not come into the log.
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
