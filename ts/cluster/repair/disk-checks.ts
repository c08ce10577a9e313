/** Background checks of the data directory. */

import { statSync } from "node:fs";
import { stat } from "node:fs/promises";
import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import { shareable } from "../../base/redaction.ts";
import type { NodeContext } from "../node-context.ts";

/** Interval between scrubs, as a multiple of `replicaCheckInterval`. */
const SCRUB_INTERVALS = 240;
/** Delay after scrubbing a snapshot, as a multiple of the time that it took. */
const SCRUB_DELAY_FACTOR = 200;
/** Longest delay between scrubs. */
const SCRUB_PAUSE_MS_MAX = 7 * 24 * 3_600_000;

/** The staging log. Its inode number cannot be reused while the engine has it open. */
const LOG_FILE = "front";

/**
 * Detects corrupt snapshots and a missing data directory while the data is still in memory, instead
 * of at the next start.
 */
export class DiskChecks {
  /** Holds a message while the data directory is missing. */
  problems: readonly string[] = [];
  private readonly core: NodeContext;
  private readonly closed = new AbortController();

  /** `groups` returns the groups with a local replica. */
  constructor(core: NodeContext, groups: () => readonly number[]) {
    this.core = core;
    if (core.settings.dataDir === ":memory:") return;
    // A check that cannot run must not stop the node.
    void Promise.allSettled([this.scrub(groups), this.watchDirectory()]);
  }

  /** Stops both checks. */
  stop(): void {
    this.closed.abort();
  }

  /** Scrubs one group's snapshot at a time. The engine repairs any corruption that it finds. */
  private async scrub(groups: () => readonly number[]): Promise<void> {
    const { engine, settings } = this.core;
    const interval = settings.replicaCheckInterval * SCRUB_INTERVALS;
    while (await this.sleepUnlessClosed(interval)) {
      for (const group of groups()) {
        const begun = performance.now();
        await engine
          .scrub(group)
          .catch((error) => this.core.warn("a snapshot could not be checked", error));
        const cooldown = (performance.now() - begun) * SCRUB_DELAY_FACTOR;
        if (!(await this.sleepUnlessClosed(Math.min(cooldown, interval)))) return;
      }
    }
  }

  /** Writes to deleted files still succeed, so deletion has to be detected by polling. */
  private async watchDirectory(): Promise<void> {
    const { dataDir, replicaCheckInterval } = this.core.settings;
    const path = `${dataDir}/${LOG_FILE}`;
    const own = statSync(path).ino;
    const message =
      `the data directory ${dataDir} was deleted, moved or replaced: this node's data will be missing at ` +
      "the next start. Unless other nodes have replicas, make a backup before the process exits";
    while (await this.sleepUnlessClosed(replicaCheckInterval)) {
      const isGone = await stat(path).then(
        ({ ino }) => ino !== own,
        ({ code }) => code === "ENOENT",
      );
      const shouldWarn = isGone && this.problems.length === 0 && this.core.isOpen;
      this.problems = isGone ? [message] : [];
      if (shouldWarn) this.core.emitWarning(shareable(new RaftKVError("DATA_CORRUPTED", message)));
    }
  }

  private async sleepUnlessClosed(ms: number): Promise<boolean> {
    await pause(Math.min(ms, SCRUB_PAUSE_MS_MAX), this.closed.signal, true);
    return !this.closed.signal.aborted;
  }
}
