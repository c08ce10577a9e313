/** Connects the statistics reporter to a node. */

import type { SplitMergePolicyFields } from "../../base/policy.ts";
import { may } from "../../base/roles.ts";
import { READ_LOAD_CALL } from "../../calls/read/read-load.ts";
import type { RpcHandler } from "../../calls/rpc/node-rpc.ts";
import type { ReportedShard } from "../../cluster/directory/commands.ts";
import type { ShardStatistics } from "../../cluster/directory/state.ts";
import type { Cancel } from "../../cluster/resharding/ports.ts";
import type { ReporterPorts, ShardSample } from "../../cluster/resharding/reporter.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { Core } from "../core/core.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import { ReportedLoad } from "../keyspaces/reported-load.ts";
import type { NodeWorkflowPorts } from "./workflow-ports.ts";

/** Collects statistics from locally led shards and sends them to the directory. */
export class NodeReporterPorts implements ReporterPorts {
  private readonly ports: NodeWorkflowPorts;
  private readonly keyspaces: LocalKeyspaces;
  private readonly reported: ReportedLoad;

  constructor(core: Core, ports: NodeWorkflowPorts, keyspaces: LocalKeyspaces) {
    this.reported = new ReportedLoad((group, role) => {
      const { leading, machine } = core.host.replica(group) ?? {};
      if (!leading || !(machine instanceof NativeShard)) return undefined;
      return may(role, "read", machine.keyspace) ? machine.loadPerQueryToMissingKey : undefined;
    });
    const take: RpcHandler = (report, { role }) => {
      this.reported.add(report, ports.elapsed(), role);
      return core.clients.intervalMs();
    };
    core.calls.handle(READ_LOAD_CALL, take, { fromClients: true, fromRoles: true });
    this.ports = ports;
    this.keyspaces = keyspaces;
  }

  now(): number {
    return this.ports.now();
  }

  elapsed(): number {
    return this.ports.elapsed();
  }

  schedule(delay: number, callback: () => void): Cancel {
    return this.ports.schedule(delay, callback);
  }

  takeFigures(): readonly ShardSample[] {
    const figures: ShardSample[] = [];
    const reported = this.reported.take(this.elapsed());
    for (const { keyspace, shard, replica } of this.keyspaces.shards.all()) {
      // Reset a follower's load too, or it would accumulate until the follower leads.
      const load = shard.takeLoad() + (reported.get(replica.group) ?? 0);
      if (!replica.leading) continue;
      const { keys, size } = shard.statistics();
      const { start, end } = shard.range;
      const { name, group } = replica;
      figures.push({ keyspace: keyspace.name, name, group, start, end, keys, size, load });
    }
    return figures;
  }

  policy(keyspace: string): SplitMergePolicyFields | undefined {
    return this.ports.directory().keyspaces.get(keyspace)?.policy;
  }

  recorded({ keyspace, name }: ShardSample): ShardStatistics | undefined {
    const shards = this.ports.directory().keyspaces.get(keyspace)?.shards;
    return shards?.find((shard) => shard.name === name)?.statistics ?? undefined;
  }

  async report(shards: readonly ReportedShard[]): Promise<readonly string[]> {
    const reply = await this.ports.command({ type: "report", now: this.now(), shards });
    return reply.ok && "taken" in reply ? reply.taken : [];
  }
}
