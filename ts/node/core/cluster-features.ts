/** Gates new behavior on the cluster's feature level, and turns transactions on. */

import { RaftKVError } from "../../base/errors.ts";
import { isClientNode } from "../../base/limits.ts";
import { asError, DEFAULT_CALL_MS, OWN_CALL, withOutcome } from "../../calls/call.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import {
  enabledFeatureLevel,
  FEATURE_LEVEL,
  FIRST_FEATURE_LEVEL,
  featureLevelOf,
  nodesBlocking,
  PREVIOUS_RELEASE,
} from "../../cluster/placement/feature-level.ts";
import type { FleetNode } from "../../cluster/placement/state.ts";

/** Asks a member to enable a level for a client, and returns that level. */
const ENABLE_CALL = "enableTransactions";
/** The levels that a client may ask for. */
const LEVELS = Array.from({ length: FEATURE_LEVEL }, (_, below) => below + 1);
/** Takes the place of a level in a request to enable transactions. */
const TRANSACTIONS = FIRST_FEATURE_LEVEL;

/** Dependencies of `ClusterFeatures`. */
export interface ClusterFeaturesPorts {
  /** Reads the fleet's nodes linearizably. Only members may. */
  latestNodes(): Promise<readonly FleetNode[]>;
  isReachable(node: number): boolean;
  /** Reports that this node's copy of the fleet may be stale. */
  missed(): void;
}

/**
 * The feature level as members, their shard leaders and clients see it.
 *
 * - Anything that the previous release would reject or misread needs a new level, and `isEnabled`.
 * - `require` enables the level, which rules out a rollback. Only an operator, or a feature that the
 *   application uses, may call it. An optimisation waits for `LevelRaiser`.
 * - Transactions have a switch of their own, which also waits for the first use. Until then a
 *   backup by 0.5.0 takes no snapshot.
 * - Clients announce no level. Members must keep serving those of 0.5.0.
 */
export class ClusterFeatures {
  private readonly core: NodeContext;
  private readonly ports: ClusterFeaturesPorts;
  /** The level that the fleet has confirmed, although the local copy may not show it yet. */
  private confirmed = 0;
  /** The same for transactions. */
  private hasConfirmedTransactions = false;
  /** The level that the data directory's format requires. */
  private recorded: number = PREVIOUS_RELEASE.level;
  private readonly enabling = new Map<number, Promise<void>>();

  constructor(core: NodeContext, ports: ClusterFeaturesPorts) {
    this.core = core;
    this.ports = ports;
    const enableForClient = async (asked: unknown) => {
      const level = LEVELS.find((known) => known === asked) ?? TRANSACTIONS;
      if (level === TRANSACTIONS) await this.enableTransactions();
      // Clients of 0.5.0 ask for a level that every member has.
      else if (level > PREVIOUS_RELEASE.level) await this.require(level);
      return level;
    };
    core.calls.handle(ENABLE_CALL, ({ level }) => enableForClient(level), {
      fromClients: true,
      fromRoles: true,
    });
  }

  /** Whether this node knows that the cluster relies on a level. It may lag behind other nodes. */
  isEnabled(level: number): boolean {
    return this.confirmed >= level || enabledFeatureLevel(this.core.fleet) >= level;
  }

  /** Whether this node knows that transactions are enabled. It may lag behind other nodes. */
  hasTransactions(): boolean {
    return this.hasConfirmedTransactions || this.core.fleet.transactionsEnabled === true;
  }

  /** Enables transactions for good, if necessary. @throws as `require` */
  async enableTransactions(): Promise<void> {
    if (this.hasTransactions()) return;
    await this.enableOnce(TRANSACTIONS);
    this.hasConfirmedTransactions = true;
  }

  /**
   * Enables a level for good, if necessary. Concurrent calls share one attempt.
   *
   * @throws `UPGRADE_REQUIRED` if any member, reachable or not, lacks the level.
   * @throws `NO_LEADER` or `TIMEOUT` if the fleet is unavailable. The outcome is "not applied".
   */
  require(level: number): Promise<void> {
    return this.isEnabled(level) ? Promise.resolve() : this.enableOnce(level);
  }

  /**
   * Locks the releases below the enabled level out of a member's directory. The fleet's refusal is not enough: a
   * downgraded member's own replica would accept its join, and it would keep voting.
   */
  fleetChanged(): void {
    const { core } = this;
    const level = enabledFeatureLevel(core.fleet);
    if (level <= this.recorded) return;
    this.recorded = level;
    core.engine.requireFeatureLevel(level).catch((error: unknown) => {
      this.recorded = PREVIOUS_RELEASE.level;
      if (core.isOpen) core.warn("could not raise the data directory's format", error);
    });
  }

  private enableOnce(level: number): Promise<void> {
    return this.enabling.getOrInsertComputed(level, () =>
      this.enable(level).finally(() => this.enabling.delete(level)),
    );
  }

  private async enable(level: number): Promise<void> {
    try {
      await (isClientNode(this.core.nodeId) ? this.askMembers(level) : this.askFleet(level));
    } catch (error) {
      throw withOutcome(asError(error), "not applied");
    }
    this.confirmed = Math.max(this.confirmed, level);
  }

  private async askFleet(level: number): Promise<void> {
    const { ok } = await this.core.fleetRequest(
      level === TRANSACTIONS
        ? { type: "enableTransactions" }
        : { type: "enableFeatureLevel", level },
    );
    if (!ok) throw upgradeRequired(nodesBlocking(await this.ports.latestNodes(), level));
  }

  private async askMembers(level: number): Promise<void> {
    const { core, ports } = this;
    const members = [...core.fleet.nodes.values()];
    const rank = ({ id }: FleetNode) => (ports.isReachable(id) ? 0 : 1);
    const upgraded = members.filter((member) => featureLevelOf(member) >= level);
    let failure = upgradeRequired(nodesBlocking(members, level));
    ports.missed();
    for (const member of upgraded.sort((a, b) => rank(a) - rank(b))) {
      try {
        const timeout = DEFAULT_CALL_MS + OWN_CALL.timeout;
        const reply = await core.calls.call(member.id, { type: ENABLE_CALL, level }, timeout);
        if (reply === level) return;
        throw upgradeRequired([member]);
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
    `this feature is unavailable while these nodes run an older raft-kv: ${names}. ` +
    "Upgrade them, or remove them from the cluster if they are gone for good";
  return new RaftKVError("UPGRADE_REQUIRED", message);
}
