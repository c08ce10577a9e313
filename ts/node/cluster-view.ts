/** Cluster metadata for a client, or a node that is leaving. */

import { encodeValue } from "../base/codec/value.ts";
import { Backoff } from "../base/flow/backoff.ts";
import { type CallSettings, OWN_CALL } from "../calls/call.ts";
import { readAt } from "../calls/read/read-rpc.ts";
import { DIRECTORY_NAME } from "../cluster/directory/state.ts";
import { FLEET_GROUP, FLEET_NAME } from "../cluster/placement/state.ts";
import { schedule } from "../cluster/timer.ts";
import { EncodedResult } from "../replica/machine/machine.ts";
import type { Core } from "./core/core.ts";
import type { GroupFinder } from "./core/ports.ts";
import type { LocalKeyspaces } from "./keyspaces/local-keyspaces.ts";

/** Interval at which a client node refreshes its view of group placement. */
const VIEW_REFRESH_MS = 10_000;
/** Delay before a client node refreshes its view after a call failed to find its group. */
const MISS_BACKOFF = new Backoff(50, 400);
/** A miss this long after the last refresh starts the backoff again. */
const MISS_BACKOFF_RESET_MS = 1_000;

/** Queries a group's whole state, in snapshot form. */
const STATE = encodeValue({ type: "state" });

/** Fetches cluster metadata from other nodes, and installs it on this one. */
export interface MetadataSource extends Pick<GroupFinder, "renew" | "fetchLatest" | "mismatch"> {
  /** Updates the fleet and the directory as far as other nodes are available. */
  refresh(): Promise<void>;
}

/**
 * Keeps the fleet and directory state current when there is no local replica. It refreshes
 * periodically, and soon after a call fails to find its group.
 */
export class ClusterView implements GroupFinder {
  readonly fetchLatest: GroupFinder["fetchLatest"];
  private readonly core: Core;
  private readonly source: MetadataSource;
  private isRefreshing = false;
  /** When the next refresh is due, by `performance.now()`. */
  private refreshAt = Number.POSITIVE_INFINITY;
  private refreshedAt = Number.NEGATIVE_INFINITY;
  /** Consecutive refreshes that followed each other closely and found the fleet unchanged. */
  private fruitless = 0;
  private cancelRefresh: () => void = () => undefined;

  /** Refreshes until the node closes. */
  constructor(
    core: Core,
    keyspaces: LocalKeyspaces,
    source: MetadataSource = new SystemGroupReader(core, keyspaces),
  ) {
    this.core = core;
    this.source = source;
    this.fetchLatest = source.fetchLatest?.bind(source);
    this.refreshWithin(VIEW_REFRESH_MS);
  }

  get mismatch(): GroupFinder["mismatch"] {
    const { mismatch } = this.source;
    // The call that asks is about to fail, and the old cluster may be back.
    if (mismatch !== undefined) this.missed();
    return mismatch;
  }

  missed(): void {
    if (performance.now() - this.refreshedAt > MISS_BACKOFF_RESET_MS) this.fruitless = 0;
    this.refreshWithin(MISS_BACKOFF.delayMs(this.fruitless));
  }

  outdated(): void {
    this.refreshWithin(0);
  }

  renew(directory: number, call: CallSettings): Promise<void> {
    return this.source.renew(directory, call);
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
    if (isRequested) this.missed();
    else this.refreshWithin(VIEW_REFRESH_MS);
  }
}

/** Reads the system groups' whole state. This needs a member's rights, but works with any release. */
class SystemGroupReader implements MetadataSource {
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  /** Sequence numbers of the last directory request and the last accepted reply. */
  private lastRequest = 0;
  private lastAccepted = 0;

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
  }

  async renew(directory: number, call: CallSettings): Promise<void> {
    const request = ++this.lastRequest;
    const state = await this.core.reads.read(directory, STATE, call, { group: DIRECTORY_NAME });
    this.core.checkOpen();
    if (state instanceof EncodedResult) this.acceptDirectory(directory, request, state.bytes);
  }

  async refresh(): Promise<void> {
    const { core, keyspaces } = this;
    const request = ++this.lastRequest;
    // Read the fleet last, so that it includes the group of every shard in the directory.
    const directory = keyspaces.isJoined ? core.group(DIRECTORY_NAME) : undefined;
    const lacks = (group: number) => core.host.replica(group) === undefined;
    const shards =
      directory && lacks(directory.id) && (await this.read(directory.id, DIRECTORY_NAME));
    const groups =
      lacks(FLEET_GROUP) &&
      ((await this.read(FLEET_GROUP, FLEET_NAME)) ?? (await this.readAtSeeds()));
    core.checkOpen();
    // A replica that was being rebuilt may be back by now.
    if (groups && lacks(FLEET_GROUP)) core.readFleet(groups);
    if (shards) this.acceptDirectory(directory.id, request, shards);
    if (groups || shards) core.client.leaderAppeared();
  }

  private acceptDirectory(directory: number, request: number, state: Uint8Array): void {
    if (request < this.lastAccepted || this.core.host.replica(directory) !== undefined) return;
    this.lastAccepted = request;
    this.keyspaces.readDirectory(state);
  }

  /** A group's state, or `undefined` if it is unavailable. */
  private async read(id: number, group: string): Promise<Uint8Array | undefined> {
    const { reads } = this.core;
    // Fall back to a stale read, since the leader may be a node that is not yet known here.
    for (const consistency of ["linearizable", "stale"] as const) {
      const call = { ...OWN_CALL, consistency };
      const until = reads.clock.now() + call.timeout;
      const reading = reads.attempt(id, STATE, call, until, { group });
      const attempt = await reading.catch(() => undefined);
      const state = typeof attempt === "object" ? attempt.result : undefined;
      if (state instanceof EncodedResult) return state.bytes;
    }
    return undefined;
  }

  /** Reads the fleet's state from the seeds, in case all known nodes are gone. */
  private async readAtSeeds(): Promise<Uint8Array | undefined> {
    const { calls, settings } = this.core;
    for (const seed of settings.seeds) {
      const reading = readAt(calls, seed, FLEET_GROUP, STATE, OWN_CALL.timeout);
      const answer = await reading.catch(() => undefined);
      const state = typeof answer === "object" && "result" in answer ? answer.result : undefined;
      if (state instanceof EncodedResult) return state.bytes;
    }
    return undefined;
  }
}
