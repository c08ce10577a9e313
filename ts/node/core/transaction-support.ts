/** The cluster-wide switch for transactions and ordered keyspaces. */

import { RaftKVError } from "../../base/errors.ts";
import { isClientNode } from "../../base/limits.ts";
import { asError, DEFAULT_CALL_MS, OWN_CALL, withOutcome } from "../../calls/call.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import {
  FLEET_GROUP,
  type FleetNode,
  nodesWithoutTransactions,
} from "../../cluster/placement/state.ts";

/** Asks a member to enable the feature on behalf of a client. */
const ENABLE_CALL = "enableTransactions";

/** Dependencies of `TransactionSupport`. */
export interface TransactionSupportPorts {
  /** Reads the fleet's nodes linearizably. Only members may. */
  latestNodes(): Promise<readonly FleetNode[]>;
  /** Reads the switch linearizably. Only `true` means that it is on. Only members may. */
  latestSwitch(): Promise<unknown>;
  isReachable(node: number): boolean;
  /** Reports that this node's copy of the fleet may be stale. */
  missed(): void;
}

/**
 * Enables transactions and ordered keyspaces on first use, so that a cluster which uses neither can
 * still be downgraded. Nothing may write their log entries before `require` has resolved.
 */
export class TransactionSupport {
  private readonly core: NodeContext;
  private readonly ports: TransactionSupportPorts;
  /** The fleet has confirmed the feature, although the local copy may not show it yet. */
  private isConfirmed = false;
  private isFormatRaised = false;
  private enabling: Promise<void> | undefined;

  constructor(core: NodeContext, ports: TransactionSupportPorts) {
    this.core = core;
    this.ports = ports;
    core.calls.handle(ENABLE_CALL, () => this.require(), { fromClients: true });
  }

  /** Whether this node knows that the feature is enabled. It may lag behind other nodes. */
  get isEnabled(): boolean {
    return this.isConfirmed || this.core.fleet.transactionsEnabled === true;
  }

  /**
   * False only if the feature was still off when this was called. If the fleet is unavailable, the
   * feature counts as enabled unless an older node rules that out. Only members may call this.
   */
  async mayBeEnabled(): Promise<boolean> {
    if (this.isEnabled) return true;
    try {
      return (await this.ports.latestSwitch()) === true;
    } catch {
      this.core.checkOpen();
      return nodesWithoutTransactions(this.core.fleet.nodes.values()).length === 0;
    }
  }

  /**
   * Enables the feature if necessary. Concurrent calls share one attempt.
   *
   * @throws `UPGRADE_REQUIRED` if any node, reachable or not, runs an older release.
   * @throws `NO_LEADER` or `TIMEOUT` if the fleet is unavailable. The outcome is "not applied".
   */
  require(): Promise<void> {
    if (this.isEnabled) return Promise.resolve();
    this.enabling ??= this.enable().finally(() => {
      this.enabling = undefined;
    });
    return this.enabling;
  }

  /**
   * Locks older releases out of a member's directory once the feature is on. The fleet's refusal is
   * not enough: a downgraded member's own replica would accept its join, and it would keep voting.
   */
  fleetChanged(): void {
    const { core } = this;
    if (this.isFormatRaised || core.fleet.transactionsEnabled !== true) return;
    this.isFormatRaised = true;
    core.engine.allowTransactions(FLEET_GROUP).catch((error: unknown) => {
      this.isFormatRaised = false;
      if (core.isOpen) core.warn("could not raise the data directory's format", error);
    });
  }

  private async enable(): Promise<void> {
    try {
      await (isClientNode(this.core.nodeId) ? this.askMembers() : this.askFleet());
    } catch (error) {
      throw withOutcome(asError(error), "not applied");
    }
    this.isConfirmed = true;
  }

  /** The fleet refuses if an older node joins between the check and the command. */
  private async askFleet(): Promise<void> {
    do {
      const older = nodesWithoutTransactions(await this.ports.latestNodes());
      if (older.length > 0) throw upgradeRequired(older);
    } while (!(await this.core.fleetRequest({ type: "enableTransactions" })).ok);
  }

  private async askMembers(): Promise<void> {
    const { core, ports } = this;
    const members = [...core.fleet.nodes.values()];
    const rank = ({ id }: FleetNode) => (ports.isReachable(id) ? 0 : 1);
    const upgraded = members.filter((it) => it.supportsTransactions);
    let failure = upgradeRequired(nodesWithoutTransactions(members));
    ports.missed();
    for (const { id } of upgraded.sort((a, b) => rank(a) - rank(b))) {
      try {
        await core.calls.call(id, { type: ENABLE_CALL }, DEFAULT_CALL_MS + OWN_CALL.timeout);
        return;
      } catch (error) {
        core.checkOpen();
        failure = asError(error);
        if (failure.code === "UPGRADE_REQUIRED") break;
      }
    }
    throw failure;
  }
}

function upgradeRequired(older: readonly FleetNode[]): RaftKVError {
  const names = older.map(({ name }) => name).join(", ");
  const message =
    `transactions and ordered keyspaces are unavailable while these nodes run an older raft-kv: ${names}. ` +
    "Upgrade them, or remove them from the cluster if they are gone for good";
  return new RaftKVError("UPGRADE_REQUIRED", message);
}
