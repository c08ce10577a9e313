/** Compares the `upgrade` functions that a keyspace's members run (docs/internals/conversions.md). */
import { randomBytes } from "node:crypto";
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { within } from "../../base/flow/deadline.ts";
import type { StoredIndex } from "../../base/indexes/definition.ts";
import { isClientNode } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { OWN_CALL } from "../../calls/call.ts";
import type { SetKeyspaceOptions } from "../../cluster/directory/commands.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import {
  DIRECTORY_NAME,
  type DirectoryState,
  type IndexRollouts,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import type { FleetGroup } from "../../cluster/placement/group.ts";
import type { FleetState } from "../../cluster/placement/state.ts";
import {
  type MemberUpgrade,
  memberUpgrades,
  NO_UPGRADE,
  nextMarker,
  sharedUpgrade,
} from "../../cluster/placement/upgrade-markers.ts";
import type { ClusterUpgrades } from "../../shard/leader/shard-context.ts";
import type { ModelUpgrade, ValuePerKey } from "../../shard/module/module.ts";
import type { IndexedReply, UpgradeStamp } from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import { commandDirectory } from "./directory-commands.ts";
import { KeyPages, rangesOf } from "./key-pages.ts";
import { UpgradeAudit } from "./upgrade-audit.ts";

/** How long a refused write waits for a leader to confirm that a rollout is the cause. */
const CAUSE_WAIT_MS = 500;

/** This process's keyspaces. */
interface Registry {
  readonly directory: DirectoryState | undefined;
  find(name: string): { readonly module: ValuePerKey | undefined } | undefined;
}

function declares(module: ValuePerKey | undefined, { name }: StoredIndex): boolean {
  return Object.hasOwn(module?.indexes ?? {}, name);
}

/** Tells callers and leaders whether a rollout affects a keyspace's indexes. */
export class KeyspaceUpgrades {
  private readonly core: Core;
  private readonly registry: Registry;
  /** A keyspace's module name in the fleet. */
  private readonly moduleOf: (keyspace: string) => string;
  /** Reads and probes of an index ask, so the members are examined once per state of the fleet. */
  private readonly known = new WeakMap<FleetState["nodes"], Map<string, MemberUpgrade[]>>();
  /** By keyspace and index number. They exist only during a rollout. */
  private readonly audits = new Map<string, Map<number, UpgradeAudit>>();

  constructor(core: Core, registry: Registry, moduleOf: (keyspace: string) => string) {
    this.core = core;
    this.registry = registry;
    this.moduleOf = moduleOf;
  }

  /** What this member announces to the fleet when it binds a module. */
  announcement(keyspace: string, opened: ValuePerKey): string[] {
    const { core } = this;
    const module = this.moduleOf(keyspace);
    // The member of a shared node announces the module that it runs.
    if (isClientNode(core.nodeId) || core.sharedMember !== undefined) return [module];
    const modules = { current: [...core.modules], previous: core.previousModules };
    const token = randomBytes(6).toString("hex");
    const marker = nextMarker(modules, module, opened.modelUpgrade?.id ?? NO_UPGRADE, token);
    return marker === undefined ? [module] : [module, marker];
  }

  /** The members that have bound the keyspace, as far as this process knows. */
  members(keyspace: string): readonly MemberUpgrade[] {
    const { nodes } = this.core.fleet;
    return this.known
      .getOrInsertComputed(nodes, () => new Map())
      .getOrInsertComputed(keyspace, () => memberUpgrades(nodes.values(), this.moduleOf(keyspace)));
  }

  /** The same as of now. */
  async latestMembers(keyspace: string): Promise<readonly MemberUpgrade[]> {
    return memberUpgrades(await this.core.latestNodes(), this.moduleOf(keyspace));
  }

  /** Whether any member's module has `upgrade`. */
  hasAny(keyspace: string): boolean {
    return sharedUpgrade(this.members(keyspace)) !== NO_UPGRADE;
  }

  /** Whether members run different ones, so that no value is converted. */
  isRollingOut(keyspace: string): boolean {
    return sharedUpgrade(this.members(keyspace)) === null;
  }

  /** Whether the directory's record of a completed conversion still holds for these members. */
  isVerified(keyspace: KeyspaceEntry, members = this.members(keyspace.name)): boolean {
    const { verified, conversion = null } = keyspace.settings;
    if (verified?.version !== indexesOf(keyspace).version || members.length === 0) return false;
    if (verified.conversion !== conversion) return false;
    return members.every(({ marker }) => marker !== undefined && verified.markers.includes(marker));
  }

  /**
   * The number of hashes whose leaders run another `upgrade` than this process, and have values whose
   * terms this one changes. Returns at once unless there may be such leaders.
   */
  uncoveredHashes(
    keyspace: KeyspaceEntry,
    index: StoredIndex,
    leaders: readonly UpgradeStamp[] = [],
  ): Promise<number> {
    return this.uncoveredFor(keyspace, index, this.upgradeOf(keyspace.name, index, leaders));
  }

  private async uncoveredFor(
    keyspace: KeyspaceEntry,
    index: StoredIndex,
    own: ModelUpgrade | undefined,
  ): Promise<number> {
    const { name } = keyspace;
    if (own === undefined || this.members(name).every(({ id }) => id === own.id)) {
      this.audits.delete(name);
      return 0;
    }
    const audit = this.auditOf(keyspace, index, own);
    const parts = await Promise.all(rangesOf(keyspace).map((it) => audit.uncoveredHashes(it)));
    return parts.reduce((sum, hashes) => sum + hashes, 0);
  }

  /** Whether an index cannot cover the keyspace before the members agree on their `upgrade`. */
  private async isBlocked(keyspace: KeyspaceEntry, index: StoredIndex): Promise<boolean> {
    if (!this.isRollingOut(keyspace.name)) return false;
    if (this.isBeingReplaced(keyspace, index)) return true;
    const pages = this.pages();
    const signs = rangesOf(keyspace).map(async ({ start: from }) => {
      const read = encodeValue({ type: "indexed", from, index: index.number });
      const reply = await pages.readOwner(keyspace, from, read, OWN_CALL, CAUSE_WAIT_MS);
      return reply !== undefined && (decodeValue(reply) as IndexedReply).needsConversion === true;
    });
    signs.push(this.uncoveredHashes(keyspace, index).then((hashes) => hashes > 0));
    const found = signs.map((sign) =>
      within(
        sign.catch(() => false),
        CAUSE_WAIT_MS,
        undefined,
      ),
    );
    return (await Promise.all(found)).includes(true);
  }

  /** Records that this member starts with a unique index that a rollout keeps from being searched. */
  async defer({ name, settings }: KeyspaceEntry, { number }: StoredIndex): Promise<void> {
    if (!isClientNode(this.core.nodeId) && !settings[`deferred:${number}`])
      await this.set(name, { [`deferred:${number}`]: true });
  }

  /** Records that a release with this `upgrade` declares some unique indexes in place of others. */
  async recordReplacement(
    keyspace: string,
    former: readonly StoredIndex[],
    replacement: NonNullable<IndexRollouts[`replaced:${number}`]>,
  ): Promise<void> {
    const options = former.map(({ number }) => [`replaced:${number}`, replacement]);
    await this.command(keyspace, Object.fromEntries(options));
  }

  /** Whether a rollout or rollback is replacing a unique index, or another one with it. */
  private isBeingReplaced(keyspace: KeyspaceEntry, index: StoredIndex): boolean {
    const { name, settings } = keyspace;
    if (!this.isRollingOut(name)) return false;
    return indexesOf(keyspace).indexes.some(({ number }) => {
      const replacement = settings[`replaced:${number}`];
      if (!this.members(name).some(({ id }) => id === replacement?.upgrade)) return false;
      return number === index.number || replacement?.by.includes(index.name);
    });
  }

  private pages(): KeyPages {
    return new KeyPages(this.core, ({ name, number }) => this.entry(name)?.number !== number);
  }

  /** The audit that a leader's reply needs, if that leader runs another `upgrade` than this process. */
  auditFor(keyspace: KeyspaceEntry, index: StoredIndex, leader: UpgradeStamp): UpgradeAudit | null {
    const own = this.upgradeOf(keyspace.name, index, [leader]);
    return own === undefined || own.id === leader.upgrade
      ? null
      : this.auditOf(keyspace, index, own);
  }

  private auditOf(keyspace: KeyspaceEntry, index: StoredIndex, own: ModelUpgrade): UpgradeAudit {
    const { core } = this;
    const audits = this.audits.getOrInsertComputed(keyspace.name, () => new Map());
    const known = audits.get(index.number);
    if (known?.isFor(keyspace, own)) return known;
    const audit = new UpgradeAudit(
      { engine: core.engine, pages: this.pages() },
      keyspace,
      index,
      own,
    );
    audits.set(index.number, audit);
    return audit;
  }

  /** The `upgrade` by which this process judges an index, if not by that of the leaders. */
  private upgradeOf(
    keyspace: string,
    index: StoredIndex,
    leaders: readonly UpgradeStamp[],
  ): ModelUpgrade | undefined {
    const { core, registry } = this;
    const module = registry.find(keyspace)?.module;
    const own = module?.modelUpgrade;
    if (own === undefined || !isClientNode(core.nodeId) || core.sharedMember) return own;
    // A model with other indexes is another release, even if no member runs it yet.
    if (declares(module, index) && leaders.some((it) => it.isUndeclared)) return own;
    // A client's bundler may have changed the text of the members' function.
    const isKnown = this.members(keyspace).some(({ id }) => id === own.id);
    return isKnown || !this.hasAny(keyspace) ? own : undefined;
  }

  /** Whether this process still relies on an index that a leader's release has retired. */
  isLeftBehind({ name }: KeyspaceEntry, index: StoredIndex, leader: UpgradeStamp): boolean {
    const module = this.registry.find(name)?.module;
    if (!leader.isRetired || !declares(module, index)) return false;
    return leader.upgrade !== module?.modelUpgrade?.id;
  }

  /** The error for an index that a rollout keeps from being ready. */
  notConverted(entry: KeyspaceEntry, stored: StoredIndex): RaftKVError {
    const [keyspace, index] = [entry.name, stored.name];
    const releases = Map.groupBy(this.members(keyspace), ({ id }) => id);
    const list = [...releases].map(
      ([id, all]) => `${id} on ${all.map((it) => it.member).join(", ")}`,
    );
    const message =
      `the index ${index} of keyspace ${keyspace} is not ready: a model's upgrade changes its fields, and this ` +
      `process and the members do not all run the same upgrade (${list.join("; ")}). Finish the deployment or roll it back`;
    const details = { keyspace, index, outcome: "not applied", action: "retry" } as const;
    return shareable(new RaftKVError("INDEX_NOT_READY", message, details));
  }

  /**
   * The view of a shard on this member. `running` returns the shard's module, which is the previous
   * one while a new binding waits for read leases to end.
   */
  forShard(name: string, running: () => ValuePerKey): ClusterUpgrades {
    const seemsVerified = (id: string) => {
      const keyspace = this.entry(name);
      return sharedUpgrade(this.members(name)) === id && !!keyspace && this.isVerified(keyspace);
    };
    /** The keyspace, if it has an index that the shard's module does not declare. */
    const dropping = (number: number) => {
      const [keyspace, index] = this.indexOf(name, number) ?? [];
      return index && !declares(running(), index) ? keyspace : undefined;
    };
    return {
      seemsVerified,
      mayConvert: (id) => sharedUpgrade(this.members(name)) === id,
      announceConversion: () => this.set(name, { conversion: randomBytes(6).toString("hex") }),
      belongsToOtherRelease: (number) => {
        const [keyspace, index] = this.indexOf(name, number) ?? [];
        return (
          !!keyspace &&
          !!index &&
          !declares(running(), index) &&
          this.isBeingReplaced(keyspace, index)
        );
      },
      isBlocked: async (owner, number) => {
        const [keyspace, index] = this.indexOf(owner, number) ?? [];
        return !!keyspace && !!index && this.isBlocked(keyspace, index);
      },
      affects: (id, number) => {
        const keyspace = dropping(number);
        if (keyspace !== undefined && keyspace.settings[`retired:${number}`] !== id)
          void this.set(name, { [`retired:${number}`]: id });
      },
      stamp: (upgrade, number, isAffected) => {
        const keyspace = dropping(number);
        if (keyspace === undefined) return { upgrade };
        const isRetired = isAffected || keyspace.settings[`retired:${number}`] === upgrade;
        return { upgrade, isUndeclared: true, ...(isRetired && { isRetired }) };
      },
      coversOtherReleases: async (number) => {
        const [keyspace, index] = this.indexOf(name, number) ?? [];
        if (!keyspace || !index) return false;
        return this.uncoveredFor(keyspace, index, running().modelUpgrade).then(
          (hashes) => hashes === 0,
          () => false,
        );
      },
    };
  }

  private indexOf(name: string, number: number): [KeyspaceEntry, StoredIndex] | undefined {
    const keyspace = this.entry(name);
    const index = keyspace && indexesOf(keyspace).indexes.find((it) => it.number === number);
    return keyspace && index && [keyspace, index];
  }

  /** Returns whether it succeeded. */
  private set(name: string, options: SetKeyspaceOptions["options"]): Promise<boolean> {
    return this.command(name, options).then(
      () => true,
      () => false,
    );
  }

  private command(name: string, options: SetKeyspaceOptions["options"]): Promise<unknown> {
    const { id } = this.core.group(DIRECTORY_NAME) as FleetGroup;
    return commandDirectory(this.core, id, { type: "setKeyspaceOptions", name, options });
  }

  private entry(name: string): KeyspaceEntry | undefined {
    return this.registry.directory?.keyspaces.get(name);
  }
}
