/** Spreads the holds of restores to all members, and warns about holds that last. */

import { describeHolds } from "../../admin/diagnostics/restores.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import type { Core } from "../core/core.ts";
import { syncDirectoryReplica } from "./directory-commands.ts";

const CALL = "directory.sync";
/** How long a restore waits for a member that is connected but does not answer. */
const SYNC_TIMEOUT_MS = 5_000;
/** The interval between warnings about a hold. */
const WARNING_INTERVAL_MS = 60_000;

/** This node's view of the directory. */
interface LocalDirectory {
  readonly isInitialized: boolean;
  readonly directory: DirectoryState | undefined;
}

/**
 * A hold is part of a keyspace's settings, so it survives elections, splits and restarts. Each
 * member applies it to its shards when its own directory replica gets there.
 */
export class RestoreHolds {
  private readonly core: Core;
  private readonly local: LocalDirectory;
  private timer: NodeJS.Timeout | undefined;

  constructor(core: Core, local: LocalDirectory) {
    this.core = core;
    this.local = local;
    core.calls.handle(CALL, async () => {
      // A starting member catches up in `init`.
      if (local.isInitialized) await syncDirectoryReplica(core);
      return null;
    });
  }

  /** Waits until the other members know the holds. An absent member must not prevent a restore. */
  async spread(unreachable: ReadonlyMap<number, unknown>): Promise<void> {
    const { fleet, nodeId, calls } = this.core;
    const others = [...fleet.nodes.keys()].filter((id) => id !== nodeId && !unreachable.has(id));
    await Promise.allSettled(others.map((id) => calls.call(id, { type: CALL }, SYNC_TIMEOUT_MS)));
  }

  /** Warns periodically until no keyspace is held. */
  watch(): void {
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      const { core, local } = this;
      const problems = core.isOpen ? describeHolds(local.directory) : [];
      for (const problem of problems) core.emitWarning(new RaftKVError("SHARD_BUSY", problem));
      if (problems.length > 0) this.watch();
    }, WARNING_INTERVAL_MS).unref();
  }
}
