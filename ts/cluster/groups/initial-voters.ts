/** Holds back a new group until its writes would be on a majority. */
import { RaftKVError } from "../../base/errors.ts";
import { pollDelayMs } from "../../base/flow/backoff.ts";
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { ARRIVAL_MS_MAX, GROUP_WAIT_MS_MAX } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { DIRECTORY_NAME } from "../directory/state.ts";
import type { NodeContext } from "../node-context.ts";
import type { FleetGroup } from "../placement/group.ts";
import { eligibleVoters } from "../placement/safety.ts";
import { FLEET_NAME, hasModule } from "../placement/state.ts";
import {
  type SizedGroup,
  settledVoters,
  voterNeeds,
  voterShortage,
} from "../placement/voter-needs.ts";

const POLL_MS = 5;

/** A group, and the voters that it has or would get. */
type Count = readonly [group: SizedGroup, voters: number];

/**
 * Lets a group start only with a majority of the replicas that the known members can give it. The
 * system groups that lead to its data must have such a majority too. Raft then commits nothing on
 * fewer nodes, so no write path needs a check of its own.
 *
 * A timeout never lets a group start without that majority. It only ends the wait for the
 * remaining voters, which a group needs to stay available after a failure.
 */
export class InitialVoters {
  private readonly core: NodeContext;
  private readonly onWait: () => void;
  private waiting = 0;

  /** `onWait` is called when a group starts to wait. */
  constructor(core: NodeContext, onWait: () => void) {
    this.core = core;
    this.onWait = onWait;
  }

  /** Whether a group waits for voters. */
  get isWaiting(): boolean {
    return this.waiting > 0;
  }

  /** Waits until a group may be added to the fleet, or has been. @throws `NO_LEADER` */
  async beforeAdding(group: SizedGroup): Promise<void> {
    const { core } = this;
    const isShard = group.settings.keyspace !== undefined;
    const systemNames = isShard ? [FLEET_NAME, DIRECTORY_NAME] : [FLEET_NAME];
    const isShortDirectory = ([system, voters]: Count) =>
      system.name === DIRECTORY_NAME && voters < voterNeeds(core.fleet, system).available;
    await this.wait(group.name, "not applied", async () => {
      if (core.fleet.groups.get(group.name) !== undefined) return [];
      const systemGroups = systemNames.flatMap((name) => core.fleet.groups.get(name) ?? []);
      const counts = await Promise.all(systemGroups.map((system) => this.count(system)));
      const directory = group.system ? group : counts.find(isShortDirectory)?.[0];
      if (directory !== undefined) await this.enlist(directory);
      return [[group, voterNeeds(core.fleet, group).available], ...counts];
    });
  }

  /**
   * Waits for an added group to grow, if the fleet recorded a failure or a join just before it
   * placed the group. @throws `NO_LEADER`
   */
  async afterAdding(name: string): Promise<void> {
    await this.wait(name, "unknown", async () => {
      const group = this.core.fleet.groups.get(name);
      if (group?.state !== "active") return [];
      const count = await this.count(group);
      return voterShortage(this.core.fleet, ...count) === undefined ? [] : [count];
    });
  }

  private async wait(
    name: string,
    outcome: "not applied" | "unknown",
    survey: () => Promise<readonly Count[]>,
  ): Promise<void> {
    const { core } = this;
    const since = performance.now();
    const stragglers = new Deadline(ARRIVAL_MS_MAX);
    let shortage: string | undefined;
    let hasWaited = false;
    let wasShort = false;
    const isReady = async () => {
      core.checkOpen();
      const counts = await survey();
      [shortage] = counts.flatMap((count) => voterShortage(core.fleet, ...count) ?? []);
      if (shortage !== undefined) {
        wasShort = true;
        stragglers.renew();
      } else {
        // Members that were away together tend to return together.
        const goal = wasShort ? "possible" : "available";
        const isFull = ([group, voters]: Count) => voters >= voterNeeds(core.fleet, group)[goal];
        if (counts.every(isFull) || stragglers.isOver()) return true;
      }
      if (hasWaited) return false;
      hasWaited = true;
      this.waiting++;
      this.onWait();
      return false;
    };
    try {
      await repeatUntil(
        new Deadline(GROUP_WAIT_MS_MAX),
        () => pollDelayMs(POLL_MS, since),
        isReady,
      );
    } finally {
      if (hasWaited) this.waiting--;
    }
    if (shortage === undefined) return;
    const message = `${name} cannot start: ${shortage}`;
    throw shareable(new RaftKVError("NO_LEADER", message, { group: name, outcome }));
  }

  /** During a membership change only a replica knows the voters. Without one, assumes the worst. */
  private async count(group: FleetGroup): Promise<Count> {
    const settled = settledVoters(group);
    if (settled !== undefined) return [group, settled];
    const status = await this.core.engine.groupStatus(group.id).catch(() => undefined);
    return [group, Math.max(1, status?.members.filter(({ voter }) => voter).length ?? 0)];
  }

  /**
   * Makes the members that have not called `init` candidates for the directory. They all have its
   * code, and nothing tells a member that is slow to call `init` from one that never will.
   */
  private async enlist(directory: SizedGroup): Promise<void> {
    const { core } = this;
    const modules = [directory.module];
    await Promise.all(
      eligibleVoters(core.fleet, directory, null)
        .filter((node) => !hasModule(node, directory.module))
        .map(({ id }) => core.fleetRequest({ type: "bindModules", node: id, modules })),
    );
  }
}
