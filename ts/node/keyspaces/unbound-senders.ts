/** Lets shards leave a shared group whose leader lacks their module. */

import type { DirectoryState } from "../../cluster/directory/state.ts";
import { isTransfer, type TransferWorkflow } from "../../cluster/directory/workflow.ts";
import { UnboundSender } from "../../shard/leader/transfer/unbound-sender.ts";
import type { Core } from "../core/core.ts";
import { createNodeContext } from "../wiring/shard-context.ts";
import type { LocalKeyspace } from "./local-keyspace.ts";

/** What the senders need from `LocalKeyspaces`. */
interface Registry {
  readonly directory: DirectoryState | undefined;
  get(name: string): LocalKeyspace;
}

/** Attaches an `UnboundSender` to each such shard while it is in a transfer and this node leads it. */
export class UnboundSenders {
  private readonly core: Core;
  private readonly registry: Registry;
  private readonly attached = new Set<number>();

  constructor(core: Core, registry: Registry) {
    this.core = core;
    this.registry = registry;
  }

  /** Call when the directory, or a shared group's leader or shards, have changed. */
  update(): void {
    const { groups } = this.core;
    const needed = [...(this.registry.directory?.workflows.values() ?? [])]
      .filter(isTransfer)
      .filter(({ sender }) => groups.sharedGroupOf(sender.group)?.leading);
    for (const shard of [...this.attached]) {
      if (!needed.some(({ sender }) => sender.group === shard)) void this.withdraw(shard);
    }
    for (const workflow of needed) this.attach(workflow);
  }

  /** Removes a shard's sender, if it has one, once its steps have ended. */
  withdraw(shard: number): Promise<void> | undefined {
    const { host } = this.core;
    const machine = host.replica(shard)?.machine;
    this.attached.delete(shard);
    if (!(machine instanceof UnboundSender)) return undefined;
    return machine.drain().then(() => {
      if (host.replica(shard)?.machine !== machine) return;
      host.detach(shard);
      // This node may have been elected again meanwhile.
      this.update();
    });
  }

  private attach({ keyspace, sender: { group, name } }: TransferWorkflow): void {
    const { core } = this;
    const { host, groups } = core;
    const shard = groups.unbound(group);
    if (shard === undefined || groups.isBound(shard.module) || host.unbound.isInQuarantine(group))
      return;
    const sharedGroup = groups.sharedGroupOf(group);
    const { index } = this.registry.get(keyspace);
    const place = createNodeContext(core, { id: group, name }, keyspace);
    const build = () => new UnboundSender({ keyspace, group, index, place });
    host.attach(group, name, build, sharedGroup).leaseSlot = sharedGroup?.leaseSlot ?? -1;
    this.attached.add(group);
    host.serveUnbound(group);
  }
}
