/** Connects the load reporter to a node. */

import { scheduler } from "../../base/flow/scheduler.ts";
import type { LeaderOffload } from "../../cluster/health/leader-offload.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import { idLoad } from "../../cluster/planner/id-lookups.ts";
import type { LedShard, LoadReporterPorts } from "../../cluster/planner/load-reporter.ts";
import { machineId, SpareCores } from "../../cluster/planner/spare-cores.ts";
import { shardBytesMax } from "../../cluster/planner/split-thresholds.ts";
import type { NativeShardInfo } from "../../replica/addon/engine-types.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";

/** The measurements of this node's threads, shards and machine. */
export function loadPorts(core: NodeContext, offload: LeaderOffload): LoadReporterPorts {
  const spareCores = new SpareCores();
  const infos = new WeakMap<NativeShard, NativeShardInfo>();
  let machine: string | undefined;
  return {
    calls: core.calls,
    times: () => ({
      elapsed: performance.now(),
      eventLoop: performance.eventLoopUtilization().active,
      served: scheduler.servedMs,
      engine: core.engine.busyTime(),
    }),
    takeShards: () => takeShards(core, infos),
    takeConditions(periodMs) {
      machine ??= machineId();
      const { isDiskSlow, isNetworkSlow } = core.engine.statistics();
      return {
        ...spareCores.take(periodMs),
        machine,
        memory: core.settings.memory,
        isUnfit: isDiskSlow || isNetworkSlow || offload.isShedding,
      };
    },
  };
}

/** `infos` caches each shard's info, which is costly to read and changes only with an entry. */
function takeShards(
  { host, engine }: NodeContext,
  infos: WeakMap<NativeShard, NativeShardInfo>,
): LedShard[] {
  const led: LedShard[] = [];
  for (const { machine, leading, group } of host.all()) {
    if (!(machine instanceof NativeShard)) continue;
    // Reset a follower's meter too, or its stale reads would count once it leads.
    const work = machine.meter.take();
    if (!leading) continue;
    const last = infos.get(machine);
    const info = last?.applied === machine.applied ? last : engine.shardInfo(group);
    if (info !== null && info !== last) infos.set(machine, info);
    // During a transfer, the bytes include a range that the shard does not own.
    if (info?.status !== "serving") continue;
    const { start, end, keys, bytes } = info;
    const keyBytes = bytes > shardBytesMax(0) ? engine.dominantKeyBytes(group) : 0;
    const ids = idLoad(info.idBytes);
    const { keyspace } = machine;
    led.push({ keyspace, group, start, end, keys, bytes, keyBytes, ids, ...work });
  }
  return led;
}
