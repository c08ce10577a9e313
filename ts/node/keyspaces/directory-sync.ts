/** Brings all reachable members up to date with the directory, for changes that they enforce. */
import { Deadline } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import type { Core } from "../core/core.ts";
import { syncDirectoryReplica } from "./directory-commands.ts";
import type { LocalKeyspace } from "./local-keyspace.ts";

const CALL = "directory.sync";
/** How long the caller waits for a member that is connected but does not answer. */
const SYNC_TIMEOUT_MS = 5_000;
/** Replicas are closed once the fleet has removed their groups, which needs its quorum. */
const CLOSE_WAIT_MS = 4_000;
const CLOSE_POLL_MS = 5;

/** This node's keyspaces. */
interface Registry {
  readonly isInitialized: boolean;
  find(name: string): LocalKeyspace | undefined;
}

/** Sends and serves the request to catch up. An absent member must not prevent a change. */
export class DirectorySync {
  private readonly core: Core;
  private readonly local: Registry;

  constructor(core: Core, local: Registry) {
    this.core = core;
    this.local = local;
    core.calls.handle(CALL, async ({ removed }) => {
      // A starting member catches up in `init`.
      if (local.isInitialized) await syncDirectoryReplica(core);
      if (typeof removed === "string") await this.untilClosed(removed);
      return true;
    });
  }

  /**
   * Waits until the other members know the directory's committed changes. If the keyspace `removed`
   * is given, also until its replicas are closed, since they would answer callers with old routes.
   * Returns the members that answered as 0.5.0 does.
   */
  async spread(removed?: string): Promise<number[]> {
    const { fleet, nodeId, calls, controller } = this.core;
    const unreachable = controller.unreachableNodes();
    const others = [...fleet.nodes.keys()].filter((id) => id !== nodeId && !unreachable.has(id));
    const replies = others.map((id) => calls.call(id, { type: CALL, removed }, SYNC_TIMEOUT_MS));
    const closed = removed !== undefined && this.untilClosed(removed);
    const answers = await Promise.allSettled([...replies, closed]);
    return others.filter(
      (_, at) => answers[at]?.status === "fulfilled" && answers[at].value === null,
    );
  }

  private async untilClosed(name: string): Promise<void> {
    const { host, engine } = this.core;
    const keyspace = this.local.find(name);
    const removed = keyspace?.removedGroups ?? [];
    const isOpen = (group: number) =>
      host.replica(group) !== undefined || engine.shardSummary(group) !== null;
    await repeatUntil(new Deadline(CLOSE_WAIT_MS), CLOSE_POLL_MS, () => !removed.some(isOpen));
  }
}
