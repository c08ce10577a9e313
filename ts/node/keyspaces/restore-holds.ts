/** Warns about the holds of restores that last. */

import { describeHolds, keyspaceHolds } from "../../admin/status/restores.ts";
import { RaftKVError } from "../../base/errors.ts";
import { shareable } from "../../base/redaction.ts";
import type { DirectoryState } from "../../cluster/directory/state.ts";
import type { Core } from "../core/core.ts";

/** The interval between warnings about a hold. */
const WARNING_INTERVAL_MS = 60_000;

/** This node's view of the directory. */
interface LocalDirectory {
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
  }

  /** Warns periodically about the holds that have lasted a whole interval, until there is none. */
  watch(): void {
    if (this.timer !== undefined) return;
    const { core, local } = this;
    const holds = new Set(keyspaceHolds(local.directory).map(({ since }) => since));
    if (holds.size === 0) return;
    this.timer = setTimeout(() => {
      this.timer = undefined;
      if (!core.isOpen) return;
      const lasting = keyspaceHolds(local.directory).filter(({ since }) => holds.has(since));
      for (const problem of describeHolds(lasting))
        core.emitWarning(shareable(new RaftKVError("SHARD_BUSY", problem)));
      this.watch();
    }, WARNING_INTERVAL_MS).unref();
  }
}
