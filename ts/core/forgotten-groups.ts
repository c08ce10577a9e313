/**
 * Groups in memory alone whose members ended at the same time. While most of them live they help
 * themselves: one that comes back gets everything from the others. Otherwise the node that leads the fleet
 * has the group go on with what a member still has, or begin anew where none has anything.
 *
 * It looks once it leads, and whenever a node has changed, until all such groups are led.
 */
import { isInMemory } from "../durability.ts";
import type { FleetGroup } from "../fleet/group.ts";
import { FLEET_GROUP, type FleetState } from "../fleet/state.ts";
import { FORGOTTEN_LOOK_MS, FORGOTTEN_NEW_LOOKS } from "../limits.ts";
import type { CoreView } from "./core-view.ts";
import type { GroupRecovery } from "./recovery.ts";
import { schedule } from "./schedule.ts";

/** See the head of this file. */
export class ForgottenGroups {
  private readonly core: CoreView;
  private readonly recovery: () => GroupRecovery;
  /** Has a keyspace begin anew if it depends on the group that was added with this token. */
  private readonly renewKeyspace: (keyspace: string, token: string) => Promise<boolean>;
  /** The nodes as they were when every group was found led. */
  private inOrder: FleetState["nodes"] | undefined;
  /** How often a group was found lost that is new, or moves. */
  private readonly lost = new Map<number, number>();
  private isLooking = false;
  private isStopped = true;
  private cancel: (() => void) | undefined;

  constructor(
    core: CoreView,
    recovery: () => GroupRecovery,
    renewKeyspace: (keyspace: string, token: string) => Promise<boolean>,
  ) {
    this.core = core;
    this.recovery = recovery;
    this.renewKeyspace = renewKeyspace;
  }

  /** Starts to look; the node is in its cluster. */
  start(): void {
    this.isStopped = false;
    this.changed();
  }

  /** Looks no more. */
  stop(): void {
    this.isStopped = true;
    this.cancel?.();
    this.cancel = undefined;
  }

  /** The fleet's state has changed, or who leads it. */
  changed(): void {
    if (this.core.host.replica(FLEET_GROUP)?.leading !== true) this.inOrder = undefined;
    else if (this.inOrder !== this.core.fleet.nodes) this.lookIn(0);
  }

  private lookIn(delay: number): void {
    if (this.isStopped || this.isLooking || this.cancel !== undefined) return;
    this.cancel = schedule(delay, () => {
      this.cancel = undefined;
      void this.look();
    });
  }

  private async look(): Promise<void> {
    if (this.core.host.replica(FLEET_GROUP)?.leading !== true) return;
    this.isLooking = true;
    const { nodes, groups: all } = this.core.fleet;
    const groups = all.values().filter((group) => group.state === "active" && isInMemory(group));
    // What cannot be done now is done next time.
    const areLed = await this.mend(groups).catch(() => false);
    this.isLooking = false;
    if (areLed) this.inOrder = nodes;
    if (!areLed || nodes !== this.core.fleet.nodes) this.lookIn(FORGOTTEN_LOOK_MS);
  }

  /** Are all of these groups led? */
  private async mend(groups: readonly FleetGroup[]): Promise<boolean> {
    if (groups.length === 0) return true;
    const actions = await this.recovery().mend(groups.map(({ id }) => id));
    let areLed = true;
    for (const group of groups) {
      const action = actions.get(group.id);
      if (action === "kept") {
        this.lost.delete(group.id);
        continue;
      }
      areLed = false;
      if (action === "lost") await this.renew(group);
    }
    return areLed;
  }

  private async renew(group: FleetGroup): Promise<void> {
    const { id, name, created, settings, token, version, confirmed } = group;
    const { core } = this;
    // One that is being made is on no node either, for a moment.
    const looks = (this.lost.get(id) ?? 0) + 1;
    this.lost.set(id, looks);
    if (!created && looks < FORGOTTEN_NEW_LOOKS) return;
    // One that moves may have been asked for too early at its new node, and too late at its old one.
    if (version !== confirmed && looks === 1) return;
    this.lost.delete(id);
    core.log("warn", `all nodes that had ${name} in memory have ended: it begins anew, empty`);
    const { keyspace } = settings as { readonly keyspace?: string };
    const isShard = keyspace !== undefined;
    if (isShard && (await this.renewKeyspace(keyspace, token))) return;
    // A transfer that has come so far ends by itself.
    if (!isShard || !created) await core.fleetCommand({ type: "renewGroup", group: id });
  }
}
