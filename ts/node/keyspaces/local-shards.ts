/** The shards that a node hosts. */

import { hasClaim } from "../../admin/backup/claims.ts";
import { pause } from "../../base/flow/deadline.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import { type DirectoryState, HASH_SPACE } from "../../cluster/directory/state.ts";
import type { HostedGroup } from "../../cluster/groups/descriptor.ts";
import type { NativeShardSettings } from "../../replica/addon/shard-descriptor.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { StateMachine } from "../../replica/machine/machine.ts";
import type { Sessions } from "../../replica/machine/sessions.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { LegacyShard } from "../../shard/legacy/index.ts";
import type { Core } from "../core/core.ts";
import { createNodeContext } from "../wiring/shard-context.ts";
import { HookObserver } from "./hook-observer.ts";
import type { KeyspaceUpgrades } from "./keyspace-upgrades.ts";
import type { LocalKeyspace } from "./local-keyspace.ts";
import type { RestoreHolds } from "./restore-holds.ts";

/** The settings of a shard's group. Stored in the fleet, so field names must not change. */
export interface ShardSettings {
  readonly keyspace: string;
  /** Tells the keyspace from others that have had its name. Groups from before 0.5.0 lack it. */
  readonly number?: number;
  /** `null`: the receiver of a split, which gets its range later. */
  readonly range: { readonly start: number; readonly end: number } | null;
  /** Present for a native shard, absent for a legacy shard. */
  readonly kept?: NativeShardSettings;
}

/** The range of a keyspace's first shard. */
export const WHOLE_RANGE = { start: 0, end: HASH_SPACE } as const;

/** The longest that a read lease runs after its last renewal, rounded up. */
const READ_LEASE_MS_MAX = 300;

/** What the shards need from `LocalKeyspaces`. */
interface Registry {
  readonly byName: ReadonlyMap<string, LocalKeyspace>;
  readonly directory: DirectoryState | undefined;
  readonly upgrades: Pick<KeyspaceUpgrades, "forShard">;
}

/** Builds shards, and gives them their keyspace's module, hook and settings. */
export class LocalShards {
  private readonly core: Core;
  private readonly registry: Registry;
  private readonly holds: RestoreHolds;
  /** `ShardSettings.number` of each shard. */
  private readonly numbers = new WeakMap<NativeShard, number | undefined>();

  constructor(core: Core, registry: Registry, holds: RestoreHolds) {
    this.core = core;
    this.registry = registry;
    this.holds = holds;
  }

  /** Creates the state machine of a shard's replica. */
  build(keyspace: LocalKeyspace, group: HostedGroup, retained: Sessions): StateMachine {
    const { module, name, index, followers } = keyspace;
    if (module === undefined) throw new Error(`no code is bound to ${name}`);
    const { number, range, kept } = group.settings as unknown as ShardSettings;
    const common = { keyspace: name, group: group.id, module };
    if (kept === undefined) return new LegacyShard({ ...common, range, retained });
    const place = createNodeContext(this.core, group, name);
    const hashOf = (key: Uint8Array) =>
      keyspace.number < 0 ? null : place.engine.hashKey(keyspace.number, key);
    const upgrades = this.registry.upgrades.forShard(name, () => shard.boundModule);
    const shard: NativeShard = new NativeShard({
      ...common,
      index,
      followers,
      place,
      hashOf,
      upgrades,
      hasClaim: (owner) => hasClaim(this.registry.directory, name, owner),
    });
    shard.localReads.version = keyspace.readVersion;
    shard.expiry = keyspace.expiry;
    shard.binding = keyspace.binding;
    this.numbers.set(shard, number);
    keyspace.add(shard);
    this.configure(keyspace.name);
    return shard;
  }

  /** All shards that this node hosts. */
  *all(): IterableIterator<{ keyspace: LocalKeyspace; shard: NativeShard; replica: Replica }> {
    for (const keyspace of this.registry.byName.values()) {
      for (const [group, shard] of keyspace.shards) {
        const replica = this.core.host.replica(group);
        if (replica?.machine === shard) yield { keyspace, shard, replica };
        else keyspace.retire(group);
      }
    }
  }

  /**
   * Withdraws the read leases of a keyspace's previous code, whose holders must not see what the new
   * code writes. Returns a promise if some may still be running.
   */
  endReadLeases(keyspace: LocalKeyspace): Promise<void> | undefined {
    let isWithdrawn = false;
    for (const shard of keyspace.shards.values()) {
      const { localReads } = shard;
      if (localReads.version === null || localReads.version === keyspace.readVersion) continue;
      localReads.version = null;
      shard.allowReadLeases(false);
      isWithdrawn = true;
    }
    if (isWithdrawn && this.core.engine.statistics().readLeasesGranted > 0) {
      const ended = pause(READ_LEASE_MS_MAX).then(() => {
        if (keyspace.leasesEnded === ended) keyspace.leasesEnded = undefined;
      });
      keyspace.leasesEnded = ended;
    }
    return keyspace.leasesEnded;
  }

  /** Switches the local shards to the currently bound module. */
  rebind({ name, module, expiry, binding, readVersion }: LocalKeyspace): void {
    if (module === undefined) return;
    for (const { keyspace, shard, replica } of this.all()) {
      if (keyspace.name !== name || keyspace.isRemoved(shard.group)) continue;
      shard.replaceModule(module);
      shard.expiry = expiry;
      shard.binding = binding;
      shard.localReads.version = readVersion;
      replica.allowReadLeases();
      this.observe(replica, shard);
    }
  }

  /** Attaches the hook to a shard while this node leads it. */
  observe(replica: Replica, shard: NativeShard): void {
    const keyspace = this.registry.byName.get(shard.keyspace);
    const { groupHooks } = this.core;
    const hook = groupHooks.shouldCallCommandHooks(replica)
      ? keyspace?.hookOf(shard.group)
      : undefined;
    // An import runs beside live traffic, whose commands would fail once a held hook's backlog is full.
    const hold = this.registry.directory?.keyspaces.get(shard.keyspace)?.settings.hold;
    const isHeld = hold?.by === "restore" && !isByPrefix(hold);
    const observer =
      keyspace && hook ? new HookObserver(hook, keyspace, replica.name, this.core, isHeld) : null;
    shard.observer = observer;
    groupHooks.follow(replica, observer);
  }

  /** Passes a keyspace's policy and settings to its local shards. */
  configure(name: string): void {
    const { number, policy, settings } = this.registry.directory?.keyspaces.get(name) ?? {};
    const hold = settings?.hold;
    const heldSince = hold && !isByPrefix(hold) ? hold.since : null;
    if (hold) this.holds.watch();
    for (const shard of this.registry.byName.get(name)?.shards.values() ?? []) {
      shard.loadPerQueryToMissingKey = policy?.loadPerQueryToMissingKey ?? 0;
      // An outdated directory may list a removed namesake, whose indexes the shard would keep for good.
      const isOwn = (this.numbers.get(shard) ?? number) === number;
      if (isOwn && settings?.ordered) shard.indexBuilder.enable();
      if (isOwn && settings?.indexes) shard.setIndexes(settings.indexes);
      if (shard.heldSince === heldSince && shard.blocked === hold?.blocks) continue;
      shard.hold(heldSince, hold?.blocks);
      const replica = this.core.host.replica(shard.group);
      if (replica?.machine === shard) this.observe(replica, shard);
    }
  }
}

/** Whether only some tenants are being overwritten, so that the others' alarms and hooks continue. */
function isByPrefix({ blocks }: RestoreHold): boolean {
  return blocks?.every(({ prefix }) => prefix !== undefined) === true;
}
