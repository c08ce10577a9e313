/** Raises the cluster's feature level when the rollback period has passed. */
import type { NodeContext } from "../node-context.ts";
import type { FleetCommand } from "../placement/commands.ts";
import {
  enabledFeatureLevel,
  isUpgradeUnfinalized,
  newestFeatureLevel,
  outdatedMembers,
  PREVIOUS_RELEASE,
  ROLLBACK_PERIOD_MS,
} from "../placement/feature-level.ts";
import type { FleetState } from "../placement/state.ts";
import { schedule } from "../timer.ts";

/** The delay before a command is repeated that has not changed the local fleet state. */
export const LEVEL_RETRY_MS = 10_000;

/** A command, and the Unix time in milliseconds from which it is due. */
interface Step {
  readonly command: FleetCommand;
  readonly at: number;
}

/**
 * Every member runs one. The commands are idempotent, and the fleet checks their conditions.
 *
 * - The level of 0.5.0 is enabled as soon as possible, since that rules out no rollback.
 * - A higher level is enabled a day after the last member has announced it. The fleet stores that
 *   time, so restarts do not prolong the wait.
 * - A new cluster has nothing to roll back to, and starts at its founder's level.
 *
 * An operator, or the first use of a new feature, ends the wait through `ClusterFeatures.require`.
 */
export class LevelRaiser {
  private readonly core: Pick<NodeContext, "fleet" | "fleetRequest" | "isOpen">;
  /** The state for which the timer was set. */
  private planned: FleetState | undefined;
  private cancel: (() => void) | undefined;

  constructor(core: LevelRaiser["core"]) {
    this.core = core;
  }

  /** Enables the levels that need no wait, before a registering node serves. */
  async start(founderLevel = 0): Promise<void> {
    const level = Math.max(founderLevel, PREVIOUS_RELEASE.level);
    if (enabledFeatureLevel(this.core.fleet) >= level) return;
    await this.core.fleetRequest({ type: "enableFeatureLevel", level });
  }

  /** Call it when the fleet's state has changed, once the node has registered. */
  update(): void {
    const { nodes, featureLevel, upgradedAt } = this.core.fleet;
    const { planned } = this;
    const isSame = planned?.featureLevel === featureLevel && planned?.upgradedAt === upgradedAt;
    if (!isSame || planned?.nodes !== nodes) this.plan(0);
  }

  close(): void {
    this.cancel?.();
  }

  /** Repeats until the fleet shows the command's effect, or the node closes. */
  private plan(delayMin: number): void {
    const { core } = this;
    this.cancel?.();
    this.planned = core.fleet;
    const step = nextStep(core.fleet, Date.now());
    if (step === undefined || !core.isOpen) return;
    const delay = Math.min(Math.max(step.at - Date.now(), delayMin), ROLLBACK_PERIOD_MS);
    this.cancel = schedule(delay, () => {
      const due = nextStep(core.fleet, Date.now());
      // The repetition covers a failure.
      if (due && due.at <= Date.now()) core.fleetRequest(due.command).catch(() => undefined);
      this.plan(LEVEL_RETRY_MS);
    });
  }
}

function nextStep(fleet: FleetState, now: number): Step | undefined {
  const { level } = PREVIOUS_RELEASE;
  if (enabledFeatureLevel(fleet) < level && outdatedMembers(fleet).length === 0)
    return { command: { type: "enableFeatureLevel", level }, at: now };
  if (!isUpgradeUnfinalized(fleet)) return undefined;
  if (fleet.upgradedAt === undefined) return { command: { type: "noteUpgrade", now }, at: now };
  return {
    command: { type: "enableFeatureLevel", level: newestFeatureLevel(fleet) },
    at: fleet.upgradedAt + ROLLBACK_PERIOD_MS,
  };
}
