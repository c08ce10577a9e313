/** The operations on whole keyspaces and shards that members and clients share. */
import type { ShardInformation } from "../../admin/types.ts";
import type { Key } from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import type { IndexDefinition, UniqueStage } from "../../base/indexes/definition.ts";
import { HASH_END, KEYS_PAGE } from "../../base/limits.ts";
import { SplitMergePolicy } from "../../base/policy.ts";
import { describeInput } from "../../base/validation.ts";
import { type CallSettings, OWN_CALL } from "../../calls/call.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  type KeyspaceEntry,
  keyspaceOfShardName,
  wasShardName,
} from "../../cluster/directory/state.ts";
import type { ListPlan, SelectionPlan } from "../../config/options/list-options.ts";
import { isEveryKey } from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import { BulkCommands } from "./bulk-commands.ts";
import { DeclaredIndexes } from "./declared-indexes.ts";
import { KeyPages } from "./key-pages.ts";
import { Listing, type MergedPage } from "./listing.ts";
import type { LocalKeyspaces } from "./local-keyspaces.ts";
import { Selections } from "./selection.ts";
import { Snapshots } from "./snapshots.ts";
import { UniqueIndexes } from "./unique-indexes.ts";

/** A shard with its keyspace. */
interface PlacedShard {
  readonly keyspace: KeyspaceEntry;
  readonly shard: DirectoryShard;
}

/** Lists keyspaces, shards and keys, and runs bulk commands, using the local directory state. */
export abstract class KeyspaceAccess {
  readonly indexes: DeclaredIndexes;
  readonly snapshots: Snapshots;
  protected readonly core: Core;
  protected readonly keyspaces: LocalKeyspaces;
  protected readonly listing: Listing;
  protected readonly uniqueIndexes: UniqueIndexes;
  private readonly bulkCommands: BulkCommands;
  private readonly pages: KeyPages;
  private readonly selections: Selections;

  protected constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
    this.snapshots = new Snapshots(core, (name) => this.entry(name));
    this.bulkCommands = new BulkCommands(core, (name) => this.missing(name));
    this.pages = new KeyPages(core, (keyspace) => this.isGone(keyspace));
    this.listing = new Listing(core, this.pages, {
      missing: (name) => this.missing(name),
      catchUp: (call) => this.catchUp(call),
      upgrades: keyspaces.upgrades,
    });
    this.uniqueIndexes = new UniqueIndexes({
      listing: this.listing,
      entry: (name) => this.requireEntry(name),
      endStage: async (name, number, stage) => {
        await this.endIndexStage(name, number, stage);
        await this.catchUp();
      },
    });
    this.selections = new Selections(core, this.listing, this.bulkCommands);
    this.indexes = new DeclaredIndexes({
      core,
      listing: this.listing,
      selections: this.selections,
      entry: (name) => this.requireEntry(name),
      entryIfAny: (name) => this.entry(name),
      catchUp: (call) => this.catchUp(call),
      add: (name, indexes) => this.addIndexes(name, indexes),
      unique: this.uniqueIndexes,
      upgrades: keyspaces.upgrades,
    });
  }

  /** Describes a keyspace's shards, in range order. */
  abstract shards(name: string): Promise<ShardInformation[]>;

  /** Adds the indexes that a keyspace lacks, without waiting for their builds. */
  abstract addIndexes(name: string, indexes: readonly IndexDefinition[]): Promise<void>;

  /** Ends a unique index's stage, if it is in that one. */
  abstract endIndexStage(name: string, number: number, stage: UniqueStage): Promise<void>;

  /** Brings the local directory state up to date. */
  protected abstract catchUp(call?: CallSettings): Promise<void>;

  /** Names of all keyspaces, sorted. */
  names(): string[] {
    return [...this.state().keyspaces.keys()].sort();
  }

  /** A keyspace's policy, or `null`. */
  policy(name: string): SplitMergePolicy | null {
    const entry = this.entry(name);
    return entry === undefined ? null : new SplitMergePolicy(entry.policy);
  }

  /** The names of a keyspace's shards, in ascending order of their ranges. */
  shardNames(name: string): string[] {
    return this.requireEntry(name).shards.map((shard) => shard.name);
  }

  /** All keys of one shard. */
  async keysInShard(shardName: string): Promise<Key[]> {
    const found = await this.shard(shardName);
    if (found === null) return [];
    const keys = await this.pages.within(found.keyspace, found.shard);
    if (keys === undefined) throw this.noSuchShard(shardName);
    return keys;
  }

  /** About `limit` keys starting at hash `from`, and the hash of the next page. */
  async keysFrom(
    name: string,
    from: number,
    limit: number,
  ): Promise<{ readonly keys: readonly unknown[]; readonly next: number }> {
    const page = await this.pages.from(this.requireEntry(name), from, limit);
    if (page === undefined) throw this.missing(name);
    return page;
  }

  /** Every key of a keyspace in hash order, following splits and merges. */
  async *keys(name: string, call: CallSettings = OWN_CALL): AsyncGenerator<Key, void, undefined> {
    const entry = this.entry(name);
    if (entry === undefined) throw this.missing(name);
    for await (const page of this.pages.pages(entry, { start: 0, end: HASH_END }, call)) {
      if (page === undefined) throw this.missing(name);
      for (let at = 0; at < page.keys.length; at += KEYS_PAGE) {
        await scheduler.yieldIfDue();
        yield* page.keys.slice(at, at + KEYS_PAGE) as Key[];
      }
    }
  }

  /** One page of an ordered keyspace or an index. @throws `NOT_ORDERED` or `NO_SUCH_INDEX` */
  async list(name: string, plan: ListPlan): Promise<MergedPage> {
    // Local pages resolve immediately and would starve the event loop.
    await scheduler.yieldIfDue();
    const local = plan.query === undefined ? undefined : this.keyspaces.get(name);
    local?.checks?.queries.check(plan.query);
    const parse = local?.checks?.outputs?.parserOf(name, plan.query);
    const known = { hasNamedCalls: local?.hasNamedCalls, parse, usesLeases: true };
    const index = plan.index && (await this.indexes.resolve(name, plan.index, plan.call));
    if (index === undefined) await this.checkOrdered(name, plan.call);
    const [keyspace, page] = [this.requireEntry(name), { ...plan, ...known }];
    if (index && plan.index?.isExact) return this.indexes.lookUp(keyspace, page, index);
    return this.listing.page(keyspace, page, index);
  }

  /** Counts or deletes keys on their leaders. @throws `NOT_ORDERED` */
  async select(action: "count" | "clear", name: string, plan: SelectionPlan): Promise<number> {
    const index = plan.index && (await this.indexes.resolve(name, plan.index, plan.call));
    if (index !== undefined) return this.selections.count(this.requireEntry(name), plan, index);
    if (!isEveryKey(plan)) await this.checkOrdered(name, plan.call);
    return this.selections[action](this.requireEntry(name), plan);
  }

  private async checkOrdered(name: string, call: CallSettings): Promise<void> {
    if (await this.isOrdered(name, call)) return;
    const message = `keyspace ${name} has no ordered index: open it with { ordered: true }, or use keys()`;
    throw new RaftKVError("NOT_ORDERED", message, { keyspace: name });
  }

  /** Whether a keyspace is ordered, even if another node has only just changed the setting. */
  async isOrdered(name: string, call?: CallSettings): Promise<boolean> {
    if (!this.requireEntry(name).settings.ordered) await this.catchUp(call);
    return this.requireEntry(name).settings.ordered === true;
  }

  /** Waits until an ordered keyspace can be listed, and emits `indexProgress` events meanwhile. */
  async waitUntilIndexed(name: string): Promise<void> {
    await this.listing.waitUntilIndexed(this.requireEntry(name));
  }

  /** Runs a command on every key of a shard. */
  async commandOnAllKeys(
    shardName: string,
    argument: unknown,
    call: CallSettings,
  ): Promise<number> {
    const found = await this.shard(shardName);
    if (found === null) return 0;
    const { keyspace, shard } = found;
    this.keyspaces.get(keyspace.name).checkBulkCommand(argument);
    return this.bulkCommands.commandWithin(keyspace, shard, { argument }, call);
  }

  /** Runs a command on every selected key of a keyspace. */
  async commandOnKeyspace(name: string, argument: unknown, plan: SelectionPlan): Promise<number> {
    const { lower, upper, call } = plan;
    const bounds = isEveryKey(plan) ? undefined : { lower, upper };
    // Other nodes may already know the first shard and have written to it.
    if (this.requireEntry(name).shards.length === 0) await this.catchUp(call);
    return this.bulkCommands.command(this.requireEntry(name), { argument, bounds }, call);
  }

  protected entry(name: string): KeyspaceEntry | undefined {
    return this.state().keyspaces.get(name);
  }

  protected requireEntry(name: string): KeyspaceEntry {
    const entry = this.entry(name);
    if (entry === undefined) throw this.missing(name);
    return entry;
  }

  /** Whether the keyspace was removed, even if its name has been reused. */
  private isGone({ name, number }: KeyspaceEntry): boolean {
    return this.entry(name)?.number !== number;
  }

  /** Looks up a shard by name. Returns `null` for a former shard, as after a merge. */
  private async shard(name: string): Promise<PlacedShard | null> {
    if (typeof name !== "string") {
      throw new RaftKVError("INVALID_ARGUMENT", "a shard's name is a string like kv_0");
    }
    const known = this.findShard(name);
    if (known !== undefined) return known;
    // The shard may be new.
    await this.catchUp();
    const found = this.findShard(name);
    if (found !== undefined) return found;
    if (wasShardName(this.state(), name)) return null;
    throw this.noSuchShard(name);
  }

  private findShard(name: string): PlacedShard | undefined {
    const keyspace = this.entry(keyspaceOfShardName(name) ?? "");
    const shard = keyspace?.shards.find((one) => one.name === name);
    return keyspace && shard && { keyspace, shard };
  }

  private missing(keyspace: string): RaftKVError {
    const message = `there is no keyspace ${describeInput(keyspace)}; register it first`;
    return new RaftKVError("NO_SUCH_KEYSPACE", message, { keyspace, outcome: "not applied" });
  }

  private noSuchShard(shard: string): RaftKVError {
    const message = `no shard of a registered keyspace has or had the name ${describeInput(shard)}; reduceKeyspaceShardNames lists the names`;
    return new RaftKVError("NO_SUCH_SHARD", message, { shard, outcome: "not applied" });
  }

  private state(): DirectoryState {
    const state = this.keyspaces.directory;
    if (state === undefined) throw new RaftKVError("NOT_ACTIVE", "the directory is not open");
    return state;
  }
}
