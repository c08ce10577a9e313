/** The registry of a node's keyspaces. */

import { RaftKVError } from "../../base/errors.ts";
import type { IndexDefinition } from "../../base/indexes/definition.ts";
import { STARTING_CALL } from "../../calls/call.ts";
import type { DirectoryReplies } from "../../cluster/directory/commands.ts";
import { directoryModule } from "../../cluster/directory/directory.ts";
import {
  DIRECTORY_NAME,
  type DirectoryState,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import { isBoundAnywhere } from "../../cluster/placement/state.ts";
import { REPLICAS_DEFAULT } from "../../config/options/raft-options.ts";
import { KnownState, type StateVersion } from "../../replica/host/known-state.ts";
import type { Replica } from "../../replica/host/replica.ts";
import { DataMachine, type StateImage } from "../../replica/machine/data-machine.ts";
import { SharedGroupMachine } from "../../replica/machine/shared-group-machine.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { Core } from "../core/core.ts";
import type { KeyspacesPort } from "../core/ports.ts";
import { BuiltInModules, isForeign } from "./built-in-modules.ts";
import { syncDirectoryReplica } from "./directory-commands.ts";
import { DirectorySync } from "./directory-sync.ts";
import { EngineRoutes } from "./engine-routes.ts";
import { KeyspaceMetrics } from "./keyspace-metrics.ts";
import { KeyspaceUpgrades } from "./keyspace-upgrades.ts";
import { type BoundCode, LocalKeyspace } from "./local-keyspace.ts";
import { LocalShards } from "./local-shards.ts";
import { RestoreHolds } from "./restore-holds.ts";
import { StandIns } from "./stand-ins.ts";

/** The module name under which a keyspace's shards are known to the fleet. */
export function keyspaceModule(keyspace: string): string {
  return `keyspace:${keyspace}`;
}

/** The node or client that serves the application's calls. */
export interface Gateway {
  readonly core: Core;
  readonly keyspaces: LocalKeyspaces;
}

/** A binding that takes effect in `init`, and the indexes that came with it. */
export interface DeferredBinding {
  readonly code: BoundCode;
  readonly indexes: readonly IndexDefinition[];
}

/** Without an image, every command would encode the whole state to check that it is storable. */
const IDENTITY_IMAGE: StateImage<DirectoryState> = {
  pack: (state) => state,
  unpack: (image) => image as DirectoryState,
};

/** Binds modules to keyspaces and follows the directory, whose changes it passes to shards and routes. */
export class LocalKeyspaces implements KeyspacesPort {
  /** The modules that this process can run without the application. */
  readonly builtIns: BuiltInModules;
  readonly sync: DirectorySync;
  readonly shards: LocalShards;
  readonly metrics: KeyspaceMetrics;
  readonly upgrades: KeyspaceUpgrades;
  private readonly routes: EngineRoutes;
  private readonly senders: StandIns;
  readonly holdsLeases: boolean;
  private readonly core: Core;
  readonly byName = new Map<string, LocalKeyspace>();
  readonly byNumber = new Map<number, LocalKeyspace>();
  /** By keyspace. A later binding supersedes one. */
  readonly deferred = new Map<string, DeferredBinding>();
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
    this.upgrades = new KeyspaceUpgrades(core, this, keyspaceModule);
    this.shards = new LocalShards(core, this, new RestoreHolds(core, this));
    this.metrics = new KeyspaceMetrics(core, this);
    this.routes = new EngineRoutes(core);
    this.senders = new StandIns(core, this);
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
    if (core.group(DIRECTORY_NAME) === undefined) {
      await core.fleetCommand({
        type: "addGroup",
        name: DIRECTORY_NAME,
        replicas: REPLICAS_DEFAULT,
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
    if (this.holdsShards) this.checkRegisteredKind(name, code.module);
    const keyspace = this.get(name);
    this.byName.set(name, keyspace);
    const isFirst = keyspace.module === undefined;
    const [before, now] = [keyspace.module?.kind, code.module.kind];
    if (!isFirst && !keyspace.isOutdated && !keyspace.predatesRemoval && before !== now)
      throw otherKind(name, before, now);
    this.deferred.delete(name);
    const hasChanged = keyspace.mayRebind(former) && keyspace.rebind(code);
    if (isFirst) {
      this.core.groups.bind(keyspaceModule(name), (group, sessions) =>
        this.shards.build(keyspace, group, sessions),
      );
    } else if (hasChanged) {
      // The caller may be a hook. Let its command finish with the module that it started with.
      await Promise.resolve();
      const { shards } = this;
      for (
        let ended = shards.endReadLeases(keyspace);
        ended;
        ended = shards.endReadLeases(keyspace)
      )
        await ended;
      shards.rebind(keyspace);
    }
    await this.core.announce(this.upgrades.announcement(name, keyspace.module ?? code.module));
    this.core.groups.bindingsChanged();
  }

  /** Keeps a binding for `init`. As in `rebind`, the same module keeps its hook and options. */
  defer(name: string, { code, indexes }: DeferredBinding): void {
    const earlier = this.deferred.get(name)?.code;
    const kept = earlier?.module === code.module ? earlier : code;
    const { module, localReads = kept.localReads } = code;
    const [hook, expiry] = [code.hook ?? kept.hook, code.expiry ?? kept.expiry];
    this.deferred.set(name, { code: { module, hook, expiry, localReads }, indexes });
  }

  /** Rejects a module of another kind than the keyspace was registered with, on any node. */
  checkRegisteredKind(name: string, module: ValuePerKey | undefined): void {
    const settings = this.directory?.keyspaces.get(name)?.settings;
    if (isForeign(module, settings)) throw otherKind(name, settings?.builtIn?.kind, module?.kind);
  }

  /** Restores the bindings after the node has reopened. */
  async bindAll(former: LocalKeyspaces): Promise<void> {
    for (const { name, code } of former.byName.values()) {
      if (code !== undefined) await this.bind(name, code, "replaced");
    }
    for (const [name, binding] of former.deferred) this.deferred.set(name, binding);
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
    if (shard instanceof NativeShard) this.shards.observe(replica, shard);
    // After the group's shards have heard of it.
    if (shard instanceof SharedGroupMachine) queueMicrotask(() => this.senders.update());
  }

  withdrawStandIn(shard: number): Promise<void> | undefined {
    return this.senders.withdraw(shard);
  }

  keyspaceOf(route: number): string | undefined {
    return this.byNumber.get(route)?.name;
  }

  hasNamedCalls(route: number): boolean {
    return this.byNumber.get(route)?.hasNamedCalls === true;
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
    const known = this.directory?.keyspaces;
    if (known === undefined) return;
    for (const keyspace of this.byName.values()) this.syncNumber(keyspace);
    this.workflows = this.directory?.workflows;
    for (const entry of known.values()) {
      if (this.followed.has(entry)) continue;
      this.shards.configure(entry.name);
      this.routes.update(entry);
      this.followed.add(entry);
    }
    this.routes.retain(known);
    this.senders.update();
    this.onDirectoryChange?.();
    this.core.onMetadataChange?.();
    this.core.lookups.metadataChanged();
  }

  private syncNumber(keyspace: LocalKeyspace): void {
    const before = keyspace.number;
    keyspace.follow(this.directory?.keyspaces.get(keyspace.name), this.workflows);
    if (keyspace.number === before) return;
    this.byNumber.delete(before);
    if (keyspace.number >= 0) this.byNumber.set(keyspace.number, keyspace);
  }
}

/** The error for a command that was in flight when its keyspace was removed. */
function removedUnderCommand(keyspace: string | undefined): RaftKVError {
  const which = keyspace === undefined ? "the keyspace" : `the keyspace ${keyspace}`;
  const message = `${which} was removed while the command was in flight`;
  return new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace });
}

/** Modules of different kinds in one keyspace would destroy each other's values. */
function otherKind(keyspace: string, before?: string, now?: string): RaftKVError {
  const message = `The keyspace ${keyspace} has ${before ?? "other values"}, and cannot have ${now ?? "others"}: use another name.`;
  return new RaftKVError("INVALID_MODULE", message, { keyspace });
}
