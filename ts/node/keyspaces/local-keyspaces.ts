/** The registry of a node's keyspaces. */

import { RaftKVError } from "../../base/errors.ts";
import { pause } from "../../base/flow/deadline.ts";
import type { Histogram } from "../../base/metrics/histogram.ts";
import { STARTING_CALL } from "../../calls/call.ts";
import type { DirectoryReplies } from "../../cluster/directory/commands.ts";
import { directoryModule } from "../../cluster/directory/directory.ts";
import {
  DIRECTORY_NAME,
  type DirectoryShard,
  type DirectoryState,
  HASH_SPACE,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import type { HostedGroup } from "../../cluster/groups/descriptor.ts";
import { isBoundAnywhere } from "../../cluster/placement/state.ts";
import { fingerprintOf } from "../../config/options/fingerprint.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import type { NativeShardSettings } from "../../replica/addon/shard-descriptor.ts";
import { KnownState, type StateVersion } from "../../replica/host/known-state.ts";
import type { Replica } from "../../replica/host/replica.ts";
import { DataMachine, type StateImage } from "../../replica/machine/data-machine.ts";
import type { StateMachine } from "../../replica/machine/machine.ts";
import type { Sessions } from "../../replica/machine/sessions.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { FollowerReadCounts } from "../../shard/leader/read/local-reads.ts";
import { LegacyShard } from "../../shard/legacy/index.ts";
import { NativeGroup } from "../consensus-groups/native-group.ts";
import type { Core } from "../core/core.ts";
import type { KeyspacesPort, QueryTotals } from "../core/ports.ts";
import { createNodeContext, heapOf } from "../wiring/shard-context.ts";
import { BuiltInModules } from "./built-in-modules.ts";
import { syncDirectoryReplica } from "./directory-commands.ts";
import { DirectorySync } from "./directory-sync.ts";
import { HookObserver } from "./hook-observer.ts";
import { type BoundCode, LocalKeyspace } from "./local-keyspace.ts";
import { RestoreHolds } from "./restore-holds.ts";

/** The module name under which a keyspace's shards are known to the fleet. */
export function keyspaceModule(keyspace: string): string {
  return `keyspace:${keyspace}`;
}

/** The settings of a shard's group. Stored in the fleet, so field names must not change. */
export interface ShardSettings {
  readonly keyspace: string;
  /** `null`: the receiver of a split, which gets its range later. */
  readonly range: { readonly start: number; readonly end: number } | null;
  /** Present for a native shard, absent for a legacy shard. */
  readonly kept?: NativeShardSettings;
}

/** The node or client that serves the application's calls. */
export interface Gateway {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

/** The longest that a read lease runs after its last renewal, rounded up. */
const READ_LEASE_MS_MAX = 300;

/** Without an image, every command would encode the whole state to check that it is storable. */
const IDENTITY_IMAGE: StateImage<DirectoryState> = {
  pack: (state) => state,
  unpack: (image) => image as DirectoryState,
};

/** Keeps bound modules, local shard replicas and the engine's routes in sync with the directory. */
export class LocalKeyspaces implements KeyspacesPort {
  /** The modules that this process can run without the application. */
  readonly builtIns: BuiltInModules;
  readonly sync: DirectorySync;
  private readonly holds: RestoreHolds;
  readonly holdsLeases: boolean;
  private readonly core: Core;
  private readonly byName = new Map<string, LocalKeyspace>();
  private readonly byNumber = new Map<number, LocalKeyspace>();
  private readonly routes = new Map<number, string>();
  /** Directory entries already processed. Entries are immutable, so identity detects changes. */
  private readonly followed = new WeakSet<KeyspaceEntry>();
  /** Called after commands were applied to a shard of this node, with the shard's name. */
  onShardApplied: ((shard: NativeShard, name: string) => void) | undefined;
  /** Called when the directory's state changed. */
  onDirectoryChange: (() => void) | undefined;
  /** Called when this node gains or loses leadership of the directory. */
  onDirectoryLeader: ((leading: boolean) => void) | undefined;
  /** The keyspaces of `Core.localMember` and of `Core.caller`. */
  localMember: LocalKeyspaces | undefined;
  caller: LocalKeyspaces = this;
  /** Whether `init` has completed. Keyspaces cannot be called before. */
  isInitialized = false;
  /** Whether the application has declared that it is still binding its modules. */
  isStarting: () => boolean = () => false;
  /** False for a client node, which therefore needs no modules. */
  private holdsShards = true;
  private readonly localDirectory = new KnownState(
    () => new DataMachine(directoryModule, IDENTITY_IMAGE),
  );
  /** The directory's workflows as of the previous change. */
  private workflows: DirectoryState["workflows"] | undefined;

  constructor(core: Core, { holdsLeases = false, builtIns = new BuiltInModules() } = {}) {
    this.builtIns = builtIns;
    this.holdsLeases = holdsLeases;
    this.core = core;
    this.sync = new DirectorySync(core, this);
    this.holds = new RestoreHolds(core, this);
    core.keyspaces = this;
    core.groups.bind(DIRECTORY_NAME, this.localDirectory.machine);
  }

  /** The local directory state. Before `init` it is `undefined`, or the previous run's state. */
  get directory(): DirectoryState | undefined {
    return this.localDirectory.state;
  }

  /** The version of `directory`. */
  get directoryVersion(): StateVersion {
    return this.localDirectory.version;
  }

  isRegistered(keyspace: string): boolean {
    return this.directory?.keyspaces.has(keyspace) === true;
  }

  /** Opens the directory's group, creating it if necessary. */
  async openDirectory(): Promise<Replica> {
    const { core } = this;
    await core.announce([DIRECTORY_NAME]);
    if (core.group(DIRECTORY_NAME) === undefined)
      await core.controller.waitForStartingNodes(DIRECTORY_NAME);
    if (core.group(DIRECTORY_NAME) === undefined) {
      await core.fleetCommand({
        type: "addGroup",
        name: DIRECTORY_NAME,
        replicas: 3,
        system: true,
        module: DIRECTORY_NAME,
        settings: {},
        token: DIRECTORY_NAME,
      });
    }
    const replica = await syncDirectoryReplica(core, STARTING_CALL);
    this.directoryChanged();
    this.isInitialized = true;
    return replica;
  }

  /** Installs directory state fetched from another node, when there is no local replica. */
  readDirectory(image: Uint8Array): void {
    this.localDirectory.read(image);
    this.holdsShards = false;
    this.isInitialized = true;
    this.directoryChanged();
  }

  /** A keyspace that has been bound or called. */
  find(name: string): LocalKeyspace | undefined {
    return this.byName.get(name);
  }

  /** Looks up a keyspace. Unknown names are not cached, so callers cannot grow the map. */
  get(name: string): LocalKeyspace {
    let keyspace = this.byName.get(name);
    if (keyspace === undefined) {
      keyspace = new LocalKeyspace(name, this.core, this);
      this.syncNumber(keyspace);
      if (this.core.reporter !== undefined) keyspace.queries.timeNext();
      if (keyspace.number >= 0) this.byName.set(name, keyspace);
    }
    return keyspace;
  }

  /** Binds a module to a keyspace. `former` decides the fate of an existing binding. */
  async bind(name: string, code: BoundCode, former: "replaced" | "stays"): Promise<void> {
    const keyspace = this.get(name);
    this.byName.set(name, keyspace);
    const isFirst = keyspace.module === undefined;
    if (!isFirst && !keyspace.isOutdated && !keyspace.predatesRemoval)
      checkKind(name, keyspace.module?.kind, code.module.kind);
    const hasChanged = keyspace.mayRebind(former) && keyspace.rebind(code);
    if (isFirst) {
      this.core.groups.bind(keyspaceModule(name), (group, sessions) =>
        this.buildShard(keyspace, group, sessions),
      );
    } else if (hasChanged) {
      // The caller may be a hook. Let its command finish with the module that it started with.
      await Promise.resolve();
      for (let ended = this.endReadLeases(keyspace); ended; ended = this.endReadLeases(keyspace))
        await ended;
      this.rebindShards(keyspace);
    }
    await this.core.announce([keyspaceModule(name)]);
    this.core.groups.reconcile();
  }

  /** Restores the bindings after the node has reopened. */
  async bindAll(former: LocalKeyspaces): Promise<void> {
    for (const { name, code } of former.byName.values()) {
      if (code !== undefined) await this.bind(name, code, "replaced");
    }
  }

  /**
   * Withdraws the read leases of a keyspace's previous code, whose holders must not see what the new
   * code writes. Returns a promise if some may still be running.
   */
  private endReadLeases(keyspace: LocalKeyspace): Promise<void> | undefined {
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

  /** The query count and sampled latencies of each keyspace. */
  queryMetrics(): {
    readonly name: string;
    readonly count: number;
    readonly durations: Histogram;
    readonly byRemoteEngines: number;
    /** `null` for a keyspace without local reads. */
    readonly onFollowers: FollowerReadCounts | null;
  }[] {
    return [...this.byNumber.values()].map(({ name, queries, followers, readVersion }) => ({
      name,
      count: queries.asked,
      durations: queries.durations,
      byRemoteEngines: queries.values.answered + (queries.leases?.fetched ?? 0),
      onFollowers: readVersion === null ? null : followers.counts,
    }));
  }

  queryTotals(): QueryTotals {
    const all = [...this.byName.values()];
    return {
      queries: all.reduce((sum, { queries }) => sum + queries.asked, 0),
      localReads: all.reduce(
        (sum, { queries, followers }) => sum + queries.answeredDirectly + followers.counts.local,
        0,
      ),
      durations: all.map(({ queries }) => queries.durations),
    };
  }

  timeNextQueries(): void {
    for (const { queries } of this.byName.values()) queries.timeNext();
  }

  async renew(keyspace: string, token: string): Promise<boolean> {
    const { core } = this;
    const { id } = core.group(DIRECTORY_NAME) ?? {};
    if (id === undefined) return false;
    // With no lock period, the directory's leader takes over the workflow immediately.
    const ownership = { node: core.nodeId, now: Date.now(), lockPeriod: 0 };
    const command = { type: "renew", name: keyspace, token, ...ownership } as const;
    return ((await core.command(id, command)) as DirectoryReplies["renew"]).renewed;
  }

  /** Marks the binding as outdated after this application removed the keyspace. */
  removed(name: string): void {
    const keyspace = this.byName.get(name);
    if (keyspace !== undefined && !this.isRegistered(name)) keyspace.isOutdated = true;
  }

  hookCallsWaiting(): Map<string, number> {
    const waiting = new Map<string, number>();
    for (const { name: group, machine, leading } of this.core.host.all()) {
      const isGroup = machine instanceof NativeGroup;
      if (!isGroup && !(machine instanceof NativeShard)) continue;
      const name = isGroup ? group : machine.keyspace;
      const hook = isGroup ? machine.hook : this.byName.get(name)?.hook;
      if (hook !== undefined && hook.untilDone !== true) continue;
      // Pending events of an unbound hook wait for the next hook.
      const calls = leading ? machine.hookCallsWaiting : 0;
      if (hook !== undefined || calls > 0) waiting.set(name, (waiting.get(name) ?? 0) + calls);
    }
    return waiting;
  }

  transactionLocks(): { readonly lockedKeys: number; readonly oldestLockMs: number } {
    const total = { lockedKeys: 0, oldestLockMs: 0 };
    for (const { machine, leading } of this.core.host.all()) {
      if (!leading || !(machine instanceof NativeShard)) continue;
      const { lockedKeys, oldestLockMs } = machine.transactions.statistics;
      total.lockedKeys += lockedKeys;
      total.oldestLockMs = Math.max(total.oldestLockMs, Math.round(oldestLockMs));
    }
    return total;
  }

  fingerprints(): Map<string, string> {
    const fingerprints = new Map<string, string>();
    for (const { name, module } of this.byNumber.values()) {
      if (module !== undefined) fingerprints.set(name, fingerprintOf(module));
    }
    return fingerprints;
  }

  cacheHits(): number | null {
    const { calls, misses } = this.cache();
    return calls === 0 ? null : Math.max(0, 1 - misses / calls);
  }

  /** The number of calls that this node ran on keys, and how many missed the key cache. */
  cache(): { calls: number; misses: number } {
    if (this.localMember !== undefined) return this.localMember.cache();
    let { calls, misses } = heapOf(this.core);
    for (const { queries } of this.caller.byName.values())
      calls += queries.asked - queries.slowPathCount;
    return { calls, misses };
  }

  /** All shards that this node hosts. */
  *shards(): IterableIterator<{ keyspace: LocalKeyspace; shard: NativeShard; replica: Replica }> {
    for (const keyspace of this.byName.values()) {
      for (const [group, shard] of keyspace.shards) {
        const replica = this.core.host.replica(group);
        if (replica?.machine === shard) yield { keyspace, shard, replica };
        else keyspace.retire(group);
      }
    }
  }

  /** Called whenever a replica is created, including after the node lost an earlier one. */
  attached(replica: Replica): void {
    if (replica.name === DIRECTORY_NAME) {
      this.localDirectory.follow(replica);
      replica.onApplied = () => this.directoryChanged();
    }
    const shard = replica.machine;
    if (shard instanceof NativeShard)
      replica.onApplied = () => {
        if (replica.leading) this.onShardApplied?.(shard, replica.name);
      };
  }

  leaderChanged(replica: Replica): void {
    if (replica.name === DIRECTORY_NAME) this.onDirectoryLeader?.(replica.leading);
    const shard = replica.machine;
    if (shard instanceof NativeShard) this.observe(replica, shard);
  }

  keyspaceOf(route: number): string | undefined {
    return this.byNumber.get(route)?.name;
  }

  absence(route: number): RaftKVError | undefined {
    const keyspace = this.byNumber.get(route);
    if (keyspace === undefined) return this.removalError(route);
    const absence = this.absenceOf(keyspace);
    if (absence?.code !== "MODULE_NOT_BOUND") return absence;
    // Other nodes serve the keyspace, so a shard that is not callable yet soon will be.
    const shards = this.directory?.keyspaces.get(absence.keyspace ?? "")?.shards ?? [];
    return shards.some(({ group }) => this.core.reads.isElsewhere(group)) ? undefined : absence;
  }

  /** The error for a command whose keyspace has since been removed, if it has. */
  private removalError(number: number): RaftKVError | undefined {
    const { directory } = this;
    // The local directory may lag, as in `absenceOf`. Numbers are never reused.
    if (directory === undefined || number >= directory.nextKeyspace) return undefined;
    for (const entry of directory.keyspaces.values()) if (entry.number === number) return undefined;
    const known = [...this.byName.values()].find(({ formerNumber }) => formerNumber === number);
    return removedUnderCommand(known?.name);
  }

  /** The error that prevents calling a keyspace on this node, if any. */
  absenceOf(keyspace: LocalKeyspace): RaftKVError | undefined {
    const details = { keyspace: keyspace.name, outcome: "not applied" } as const;
    const entry = this.directory?.keyspaces.get(keyspace.name);
    if (entry === undefined) {
      // Directory state fetched from another node may have been ahead of the local replica.
      if (keyspace.number >= (this.directory?.nextKeyspace ?? 0)) return undefined;
      return new RaftKVError(
        "NO_SUCH_KEYSPACE",
        `there is no keyspace ${keyspace.name}; register it first`,
        details,
      );
    }
    const serves =
      !this.holdsShards || keyspace.module !== undefined || this.mayBeServedRemotely(entry);
    if (serves) return undefined;
    return new RaftKVError(
      "MODULE_NOT_BOUND",
      `the application on this node has not bound the code of keyspace ${keyspace.name}; ` +
        "call openKeyspace or bindKeyspace first",
      details,
    );
  }

  /**
   * Whether another node will serve the keyspace. Shards move to a node that has the module; for a
   * newly registered keyspace, that node may not be known here yet.
   */
  private mayBeServedRemotely({ name, shards }: KeyspaceEntry): boolean {
    const { fleet } = this.core;
    if (fleet.nodes.size < 2) return false;
    if (isBoundAnywhere(fleet, keyspaceModule(name))) return true;
    return shards.length === 0 || shards.some(({ group }) => group >= fleet.nextGroup);
  }

  /** Gives the engine the routes of every keyspace whose shards changed. */
  directoryChanged(): void {
    const { client, engine } = this.core;
    const known = this.directory?.keyspaces;
    if (known === undefined) return;
    for (const keyspace of this.byName.values()) this.syncNumber(keyspace);
    this.workflows = this.directory?.workflows;
    for (const entry of known.values()) {
      if (this.followed.has(entry)) continue;
      this.updateRoutes(entry);
      this.followed.add(entry);
    }
    const numbers = new Set([...known.values()].map(({ number }) => number));
    for (const number of [...this.routes.keys()]) {
      if (numbers.has(number)) continue;
      client.routesChanging(number, () => true);
      engine.removeRoutes(number);
      this.routes.delete(number);
      client.routesChanged();
    }
    // Separate from route cleanup, because a command may complete after its routes are gone.
    const { durations } = client.metrics;
    for (const number of durations.keys()) if (!numbers.has(number)) durations.delete(number);
    this.onDirectoryChange?.();
    this.core.onMetadataChange?.();
    this.core.lookups.metadataChanged();
  }

  private updateRoutes(entry: KeyspaceEntry): void {
    const { name, number } = entry;
    const shards = routedShards(entry);
    const image = shards.map(({ start, group }) => `${start}:${group}`).join();
    this.configureShards(name);
    if (shards.length === 0 || this.routes.get(number) === image) return;
    const starts = Uint32Array.from(shards, ({ start }) => start);
    const groups = Uint32Array.from(shards, ({ group }) => group);
    const { client, engine, caller } = this.core;
    const moves = ({ hash, group }: KeyHash) => group !== ownerOf(shards, hash);
    client.routesChanging(number, moves);
    if (caller !== this.core) {
      // Its fast path finds the new shards from now on, although its own routes are still the old.
      caller.client.routesChanging(number, moves);
      caller.feed?.outdated();
    }
    engine.setRoutes(number, name, starts, groups);
    this.routes.set(number, image);
    client.routesChanged();
  }

  /** Switches the local shards to the currently bound module. */
  private rebindShards({ name, module, expiry, readVersion }: LocalKeyspace): void {
    if (module === undefined) return;
    for (const { keyspace, shard, replica } of this.shards()) {
      if (keyspace.name !== name || keyspace.isRemoved(shard.group)) continue;
      shard.replaceModule(module);
      shard.expiry = expiry;
      shard.localReads.version = readVersion;
      replica.allowReadLeases();
      this.observe(replica, shard);
    }
  }

  /** Attaches the hook to a shard while this node leads it. */
  private observe(replica: Replica, shard: NativeShard): void {
    const keyspace = this.byName.get(shard.keyspace);
    const { groupHooks } = this.core;
    const hook = groupHooks.shouldCallCommandHooks(replica)
      ? keyspace?.hookOf(shard.group)
      : undefined;
    // An import runs beside live traffic, whose commands would fail once a held hook's backlog is full.
    const hold = this.directory?.keyspaces.get(shard.keyspace)?.settings.hold;
    const isHeld = hold?.by === "restore";
    const observer =
      keyspace && hook ? new HookObserver(hook, keyspace, replica.name, this.core, isHeld) : null;
    shard.observer = observer;
    groupHooks.follow(replica, observer);
  }

  /** Passes a keyspace's policy and settings to its local shards. */
  private configureShards(name: string): void {
    const { policy, settings } = this.directory?.keyspaces.get(name) ?? {};
    const heldSince = settings?.hold?.since ?? null;
    if (heldSince !== null) this.holds.watch();
    for (const shard of this.byName.get(name)?.shards.values() ?? []) {
      shard.loadPerQueryToMissingKey = policy?.loadPerQueryToMissingKey ?? 0;
      if (settings?.ordered) shard.indexBuilder.enable();
      if (shard.heldSince === heldSince) continue;
      shard.hold(heldSince);
      const replica = this.core.host.replica(shard.group);
      if (replica?.machine === shard) this.observe(replica, shard);
    }
  }

  private syncNumber(keyspace: LocalKeyspace): void {
    const before = keyspace.number;
    keyspace.follow(this.directory?.keyspaces.get(keyspace.name), this.workflows);
    if (keyspace.number === before) return;
    this.byNumber.delete(before);
    if (keyspace.number >= 0) this.byNumber.set(keyspace.number, keyspace);
  }

  private buildShard(
    keyspace: LocalKeyspace,
    group: HostedGroup,
    retained: Sessions,
  ): StateMachine {
    const { module, name, index, followers } = keyspace;
    if (module === undefined) throw new Error(`no code is bound to ${name}`);
    const { range, kept } = group.settings as unknown as ShardSettings;
    const common = { keyspace: name, group: group.id, module };
    if (kept === undefined) return new LegacyShard({ ...common, range, retained });
    const place = createNodeContext(this.core, group.name, name);
    const hashOf = (key: Uint8Array) =>
      keyspace.number < 0 ? null : place.engine.hashKey(keyspace.number, key);
    const shard = new NativeShard({ ...common, index, followers, place, hashOf });
    shard.localReads.version = keyspace.readVersion;
    shard.expiry = keyspace.expiry;
    keyspace.add(shard);
    this.configureShards(keyspace.name);
    return shard;
  }
}

/** The group that owns a hash. `shards` must be in range order. */
function ownerOf(shards: readonly DirectoryShard[], hash: number): number | undefined {
  let low = 0;
  let high = shards.length;
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if ((shards[middle] as DirectoryShard).start <= hash) low = middle;
    else high = middle;
  }
  return shards[low]?.group;
}

/** The range of a keyspace's first shard. */
export const WHOLE_RANGE = { start: 0, end: HASH_SPACE } as const;

/** The error for a command that was in flight when its keyspace was removed. */
function removedUnderCommand(keyspace: string | undefined): RaftKVError {
  const which = keyspace === undefined ? "the keyspace" : `the keyspace ${keyspace}`;
  const message = `${which} was removed while the command was in flight`;
  return new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace });
}

/** Modules of different kinds in one keyspace would destroy each other's values. */
function checkKind(keyspace: string, before: string | undefined, now: string | undefined): void {
  if (before === now) return;
  const message = `The keyspace ${keyspace} has ${before ?? "other values"}, and cannot have ${now ?? "others"}: use another name.`;
  throw new RaftKVError("INVALID_MODULE", message, { keyspace });
}
