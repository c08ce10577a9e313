/** Lets transfers finish in a shared group whose leader lacks the module of the sender or receiver. */

import type { DirectoryState } from "../../cluster/directory/state.ts";
import { isTransfer, type TransferWorkflow } from "../../cluster/directory/workflow.ts";
import { StandIn } from "../../shard/leader/transfer/stand-in.ts";
import type { Core } from "../core/core.ts";
import { createNodeContext } from "../wiring/shard-context.ts";
import type { LocalKeyspace } from "./local-keyspace.ts";

/** What the stand-ins need from `LocalKeyspaces`. */
interface Registry {
  readonly directory: DirectoryState | undefined;
  get(name: string): LocalKeyspace;
}

/** Attaches a `StandIn` to each such shard while it is in a transfer and this node leads it. */
export class StandIns {
  private readonly core: Core;
  private readonly registry: Registry;
  private readonly attached = new Set<number>();

  constructor(core: Core, registry: Registry) {
    this.core = core;
    this.registry = registry;
  }

  /** Call when the directory, or a shared group's leader or shards, have changed. */
  update(): void {
    const { groups, host } = this.core;
    const transfers = [...(this.registry.directory?.workflows.values() ?? [])].filter(isTransfer);
    const needed = transfers
      .flatMap(({ keyspace, sender, receiver, receiver: { group } }) => [
        { keyspace, shard: sender, receives: false },
        ...(group === null ? [] : [{ keyspace, shard: { ...receiver, group }, receives: true }]),
      ])
      .filter(({ shard }) => groups.sharedGroupOf(shard.group)?.leading);
    for (const group of [...this.attached]) {
      if (!needed.some(({ shard }) => shard.group === group)) void this.withdraw(group);
    }
    for (const { keyspace, shard, receives } of needed) {
      this.attach(keyspace, shard);
      const machine = host.replica(shard.group)?.machine;
      const { indexes } = this.registry.directory?.keyspaces.get(keyspace)?.settings ?? {};
      if (receives && machine instanceof StandIn && indexes) machine.setIndexes(indexes);
    }
  }

  /** Removes a shard's stand-in, if it has one, once its steps have ended. */
  withdraw(shard: number): Promise<void> | undefined {
    const { host } = this.core;
    const machine = host.replica(shard)?.machine;
    this.attached.delete(shard);
    if (!(machine instanceof StandIn)) return undefined;
    return machine.drain().then(() => {
      if (host.replica(shard)?.machine !== machine) return;
      host.detach(shard);
      // This node may have been elected again meanwhile.
      this.update();
    });
  }

  private attach(keyspace: string, { group, name }: TransferWorkflow["sender"]): void {
    const { core } = this;
    const { host, groups } = core;
    const shard = groups.unbound(group);
    if (shard === undefined || groups.isBound(shard.module) || host.unbound.isInQuarantine(group))
      return;
    const sharedGroup = groups.sharedGroupOf(group);
    const { index } = this.registry.get(keyspace);
    const place = createNodeContext(core, { id: group, name }, keyspace);
    const build = () => new StandIn({ keyspace, group, index, place });
    host.attach(group, name, build, sharedGroup).leaseSlot = sharedGroup?.leaseSlot ?? -1;
    this.attached.add(group);
    host.serveUnbound(group);
  }
}
