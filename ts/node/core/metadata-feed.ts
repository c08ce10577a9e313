/** Keeps the cluster's metadata current in a process that has no replica of it. */

import type { RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import type { CallSettings } from "../../calls/call.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import { schedule } from "../../cluster/timer.ts";

/** The default interval between refreshes. */
const POLL_MS = 10_000;
/** Delay of the refresh after a call has failed to find its group. */
const MISS_BACKOFF = new Backoff(50, 400);
/** A miss this long after the last refresh starts the backoff again. */
const MISS_BACKOFF_RESET_MS = 1_000;

/** Fetches the fleet and the directory from other nodes, and installs them in this process. */
export interface MetadataSource {
  /** The current interval between refreshes. */
  readonly pollMs?: number;
  /** Set while the seeds refuse this client, for its cluster or its credentials. */
  readonly mismatch?: RaftKVError | undefined;
  /** Updates both as far as other nodes are available. */
  refresh(): Promise<unknown>;
  /** Catches up with the directory's committed commands, or at least with those on `keyspace`. */
  syncDirectory(call: CallSettings, keyspace?: string): Promise<unknown>;
}

/**
 * Decides when a client, a process of a shared node or a departing node refreshes its metadata:
 * periodically, and soon after a call fails to find its group. One refresh runs at a time.
 */
export class MetadataFeed {
  readonly source: MetadataSource;
  private readonly core: Pick<NodeContext, "fleet" | "isOpen" | "warn">;
  private isRefreshing = false;
  /** When the next refresh is due, by `performance.now()`. */
  private refreshAt = Number.POSITIVE_INFINITY;
  private refreshedAt = Number.NEGATIVE_INFINITY;
  /** Consecutive refreshes that followed each other closely and found the fleet unchanged. */
  private fruitless = 0;
  private cancelRefresh: () => void = () => undefined;

  /** Refreshes until the node closes. */
  constructor(core: MetadataFeed["core"], source: MetadataSource) {
    this.core = core;
    this.source = source;
    this.refreshWithin(source.pollMs ?? POLL_MS);
  }

  /** The error for calls while the seeds refuse this client. */
  get mismatch(): RaftKVError | undefined {
    const { mismatch } = this.source;
    // The call that asks is about to fail, and the refusal may be over.
    if (mismatch !== undefined) this.missed();
    return mismatch;
  }

  /** Reports that a request did not find its group at the expected nodes. */
  missed(): void {
    if (performance.now() - this.refreshedAt > MISS_BACKOFF_RESET_MS) this.fruitless = 0;
    this.refreshWithin(MISS_BACKOFF.delayMs(this.fruitless));
  }

  /** Reports that the metadata is known to have changed. */
  outdated(): void {
    this.refreshWithin(0);
  }

  close(): void {
    this.cancelRefresh();
  }

  private refreshWithin(milliseconds: number): void {
    const at = performance.now() + milliseconds;
    if (at >= this.refreshAt || !this.core.isOpen) return;
    this.cancelRefresh();
    this.refreshAt = at;
    if (!this.isRefreshing) this.cancelRefresh = schedule(milliseconds, () => void this.refresh());
  }

  private async refresh(): Promise<void> {
    const { core } = this;
    const { fleet } = core;
    this.isRefreshing = true;
    this.refreshAt = Number.POSITIVE_INFINITY;
    try {
      await this.source.refresh();
    } catch (error) {
      if (core.isOpen) core.warn("could not refresh the cluster metadata", error);
    }
    this.isRefreshing = false;
    this.refreshedAt = performance.now();
    this.fruitless = core.fleet === fleet ? this.fruitless + 1 : 0;
    // A request during the refresh may concern a change that the reply did not include.
    const isRequested = this.refreshAt !== Number.POSITIVE_INFINITY;
    this.refreshAt = Number.POSITIVE_INFINITY;
    this.refreshWithin(this.source.pollMs ?? POLL_MS);
    if (isRequested) this.missed();
  }
}
