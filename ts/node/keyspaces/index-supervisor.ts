/** Finishes the work on indexes that no caller may be waiting for. */
import { isTransient, RaftKVError } from "../../base/errors.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import type { SetKeyspaceOptions } from "../../cluster/directory/commands.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import type { DirectoryState, KeyspaceEntry } from "../../cluster/directory/state.ts";
import { featureLevelOf } from "../../cluster/placement/feature-level.ts";
import { type FleetNode, isReachable } from "../../cluster/placement/state.ts";
import { NO_UPGRADE, sharedUpgrade } from "../../cluster/placement/upgrade-markers.ts";
import { schedule } from "../../cluster/timer.ts";
import type { Core } from "../core/core.ts";
import type { KeyspaceUpgrades } from "./keyspace-upgrades.ts";
import type { Listing } from "./listing.ts";
import type { UniqueIndexes } from "./unique-indexes.ts";

/** The interval between two checks.  */
const CHECK_INTERVAL_MS = 1_000;

/** The feature level of 0.5.0, whose members leave these tasks to callers. */
const LAST_UNSUPERVISED_LEVEL = 4;

/** The dependencies of `IndexSupervisor`. */
export interface IndexSupervisorContext {
  readonly core: Pick<Core, "warn" | "emitWarning" | "fleet" | "nodeId">;
  readonly listing: Pick<Listing, "build">;
  readonly unique: UniqueIndexes;
  readonly upgrades: KeyspaceUpgrades;
  directory(): DirectoryState;
  /** The node that leads the directory, or 0. */
  directoryLeader(): number;
  set(keyspace: string, options: SetKeyspaceOptions["options"]): Promise<unknown>;
}

/**
 * Takes unique indexes through their stages, and records that a keyspace's values have been converted
 * (docs/internals/conversions.md). Everything is derived from the directory and the shards, so
 * another member simply continues. A check that fails is repeated with the next one.
 */
export class IndexSupervisor {
  private readonly context: IndexSupervisorContext;
  /** The keyspaces whose checks are in flight. */
  private readonly busy = new Set<string>();
  /** The keyspaces whose last checks ended in a warning. */
  private readonly failing = new Set<string>();
  /** The indexes that had a stage at an earlier check. A directory entry is replaced when it changes. */
  private readonly noticed = new WeakSet<StoredIndex>();
  private cancel: (() => void) | undefined;
  private isStopped = false;

  constructor(context: IndexSupervisorContext) {
    this.context = context;
  }

  /** Call after each change of the directory. No timer runs while there are no indexes. */
  wake(): void {
    if (this.isStopped || this.cancel !== undefined || this.indexed().length === 0) return;
    this.cancel = schedule(CHECK_INTERVAL_MS, () => {
      this.cancel = undefined;
      if (this.isInCharge()) for (const keyspace of this.indexed()) void this.supervise(keyspace);
      this.wake();
    });
  }

  stop(): void {
    this.isStopped = true;
    this.cancel?.();
  }

  /** The directory's leader does the work. If that runs 0.5.0, the first member of a later release does. */
  private isInCharge(): boolean {
    const { fleet, nodeId } = this.context.core;
    const leader = fleet.nodes.get(this.context.directoryLeader());
    if (leader === undefined || supervises(leader)) return leader?.id === nodeId;
    const able = fleet.nodes.values().filter((it) => supervises(it) && isReachable(fleet, it.id));
    return Math.min(...able.map(({ id }) => id)) === nodeId;
  }

  private indexed(): KeyspaceEntry[] {
    const { keyspaces } = this.context.directory();
    return [...keyspaces.values()].filter((it) => indexesOf(it).indexes.length > 0);
  }

  private async supervise(keyspace: KeyspaceEntry): Promise<void> {
    const { upgrades, directory, set } = this.context;
    const { name, settings } = keyspace;
    // A restore adds its indexes before its keys, and completes them itself.
    if (this.busy.has(name) || settings.hold?.by === "restore") return;
    this.busy.add(name);
    try {
      // A member with another release might leave the fleet again, and with it the evidence.
      const isOutdated = upgrades.members(name).length > 0 && !upgrades.isVerified(keyspace);
      if (settings.verified && isOutdated) await set(name, { verified: null });
      for (const index of indexesOf(keyspace).indexes)
        if (index.stage !== undefined) await this.advance(keyspace, index);
      const latest = directory().keyspaces.get(name);
      if (latest !== undefined) await this.verify(latest);
      this.failing.delete(name);
    } catch (error) {
      const isExpected =
        isTransient(error) || (error instanceof RaftKVError && RACES.has(error.code));
      if (isExpected || this.isStopped || this.failing.has(name)) return;
      this.failing.add(name);
      this.context.core.warn(`could not check the indexes of keyspace ${name}`, error);
    } finally {
      this.busy.delete(name);
    }
  }

  private async advance(keyspace: KeyspaceEntry, index: StoredIndex): Promise<void> {
    const { listing, unique } = this.context;
    // A caller that is alive usually needs no help, and a restore has yet to set its hold.
    if (!this.noticed.has(index)) return void this.noticed.add(index);
    if (await unique.hasKnownDuplicate(keyspace, index)) return;
    const { progress, isBlocked } = await listing.build(keyspace, index);
    if (isBlocked) await unique.enforce(keyspace.name, index);
    else if (progress === 1) await unique.complete(keyspace.name, index);
  }

  /** A conversion is not checked against unique indexes, so they are searched once it has ended. */
  private async verify(keyspace: KeyspaceEntry): Promise<void> {
    const { listing, upgrades, set } = this.context;
    const { name, settings } = keyspace;
    const members = upgrades.members(name);
    const id = sharedUpgrade(members);
    if (id === null) return;
    const { version, indexes } = indexesOf(keyspace);
    if (upgrades.isVerified(keyspace, members) || id === NO_UPGRADE) {
      const suspects = indexes.filter(({ number }) => settings.duplicated?.includes(number));
      return this.recordDuplicates(keyspace, suspects);
    }
    for (const index of indexes) {
      const build = await listing.build(keyspace, index);
      if (build.progress < 1 || build.upgrades.difference(new Set([id])).size > 0) return;
    }
    const enforced = indexes.filter(({ unique, stage }) => unique && stage === undefined);
    await this.recordDuplicates(keyspace, enforced);
    const markers = members.flatMap(({ marker }) => marker ?? []);
    const latest = await upgrades.latestMembers(name);
    if (latest.every(({ marker = "" }) => markers.includes(marker)) && !this.isStopped)
      await set(name, { verified: { version, markers, conversion: settings.conversion ?? null } });
  }

  private async recordDuplicates(
    keyspace: KeyspaceEntry,
    suspects: readonly StoredIndex[],
  ): Promise<void> {
    const { core, unique, set } = this.context;
    const before = keyspace.settings.duplicated ?? [];
    const duplicated: number[] = [];
    for (const index of suspects) {
      const isListed = before.includes(index.number);
      const isKnown = isListed && (await unique.hasKnownDuplicate(keyspace, index));
      const error = isKnown ? null : await unique.search(keyspace, index);
      if (isKnown || error !== null) duplicated.push(index.number);
      if (error !== null && !isListed) core.emitWarning(error);
    }
    if (duplicated.join() !== before.join() && !this.isStopped)
      await set(keyspace.name, { duplicated });
  }
}

function supervises(node: FleetNode): boolean {
  return featureLevelOf(node) > LAST_UNSUPERVISED_LEVEL;
}

/** What a check meets if the keyspace, its indexes or its members change meanwhile. */
const RACES: ReadonlySet<string> = new Set([
  "NO_SUCH_KEYSPACE",
  "NO_SUCH_INDEX",
  "MODULE_NOT_BOUND",
]);
