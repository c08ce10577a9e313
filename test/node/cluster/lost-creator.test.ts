/** The only program with a new keyspace's code ends before it has begun the first shard. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode } from "../../../ts/index.ts";
import { GROUP_WAIT_MS_MAX } from "../../../ts/limits.ts";
import { coreOf } from "../support/checksums.ts";
import { startCluster } from "../support/cluster.ts";
import { counterModule } from "../support/modules.ts";
import { inPlace } from "../support/placement.ts";
import { eventually } from "../support/waiting.ts";

it(
  "lets a program open it that has no replica of that shard",
  async () => {
    const { nodes } = await startCluster(3, {});
    await Promise.all(nodes.map((node) => node.kv.init()));
    await inPlace(nodes);
    const [worker, next] = nodes as [RaftKVNode, RaftKVNode];
    const open = ({ kv }: RaftKVNode) =>
      kv.openKeyspace("counts", counterModule, null, { maxShards: 1 }, { replicas: 1 });
    const creating = vi.spyOn(coreOf(worker).engine, "createGroupWith");
    creating.mockRejectedValue(new Error("not before the end"));
    open(worker).catch(() => undefined);
    await eventually("the shard to be begun", () => creating.mock.calls.length > 0);
    await worker.close();

    const opened = () => open(next).catch(() => undefined);
    const counts = (await opened()) ?? (await opened()) ?? (await open(next));
    expect(await counts.command("key", "add")).toBe(1);
  },
  5 * GROUP_WAIT_MS_MAX,
);
