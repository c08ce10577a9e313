/** One keyspace on a node: the code that its program has bound, and the shards and keys that are here. */
import { type KeyspaceReplica, Queries } from "../client/queries.ts";
import { type Key, keyIdentity, writeKey } from "../codec/key.ts";
import { Writer } from "../codec/writer.ts";
import type { Core } from "../core/core.ts";
import type { DirectoryState, KeyspaceEntry } from "../directory/state.ts";
import { isTransfer } from "../directory/workflow.ts";
import type { RaftKVError } from "../errors.ts";
import type { Tidying } from "../host/tidying.ts";
import { LedShard } from "../leader/led-shard.ts";
import { LiveKey } from "../leader/live-key.ts";
import type { NativeEngine } from "../native/engine.ts";
import type { KeyHash } from "../native/engine-types.ts";
import { callChecks } from "../options/define-value.ts";
import { findEntry, type KeyIndex } from "../shard/entry.ts";
import type { Expiry } from "../shard/expiry.ts";
import type { HostedShard } from "../shard/hosted.ts";
import type { LeaderHook, ValuePerKey } from "../shard/module.ts";

/** What a program binds to a keyspace. */
export interface BoundCode {
  readonly module: ValuePerKey;
  readonly hook: LeaderHook | null;
  /** Are commands run twice, to see whether they are pure? */
  readonly isChecked: boolean;
  /** How long values live of which commands say nothing. */
  readonly expiry: Expiry | null;
}

/** A keyspace that this node's program has bound, or called. */
export class LocalKeyspace implements KeyspaceReplica {
  readonly name: string;
  readonly index: KeyIndex = new Map();
  /** Machines of this node's shards, by group. */
  readonly shards = new Map<number, HostedShard>();
  readonly queries: Queries;
  /** Does the engine keep the state of a shard on this node? */
  private hasKeptShard = false;
  number = -1;
  /** The number that it had before it was last removed. */
  formerNumber = -1;
  module: ValuePerKey | undefined;
  /** What judges calls, where the module says which there are. */
  checks: ReturnType<typeof callChecks>;
  hook: LeaderHook | undefined;
  /** See `ShardObserver`. */
  effectsUnderWay = new Map<unknown, Promise<unknown>>();
  isChecked = false;
  expiry: Expiry | null = null;
  /**
   * Is the code that of a keyspace that this program removed? It serves where another node registers
   * the name again, as it does on nodes that only heard of the removal; whatever is bound here next
   * takes its place.
   */
  isOutdated = false;
  /** Was the code bound before the keyspace was last removed, by whichever node? The next one may be of another kind. */
  isOfRemoved = false;
  /** Why it cannot be called here, if so. */
  readonly absence: () => RaftKVError | undefined;
  private entry: KeyspaceEntry | undefined;
  /** The groups of its shards. */
  private listed: ReadonlySet<number> = new Set();
  /** Those of the one that was last removed, which are here for a moment longer, and the hook that they had. */
  private removed: { groups: ReadonlySet<number | null>; hook: LeaderHook | undefined } | undefined;
  private readonly engine: NativeEngine;
  private readonly tidying: Tidying;
  private readonly writer = new Writer();

  constructor(
    name: string,
    core: Core,
    absenceOf: (keyspace: LocalKeyspace) => RaftKVError | undefined,
  ) {
    this.name = name;
    this.engine = core.engine;
    this.tidying = core.host.tidying;
    this.absence = () => absenceOf(this);
    this.queries = new Queries(core.host, core.engine, core.reads, this);
  }

  /** Follows the directory, which had these `workflows` before. A keyspace that was registered again after its removal has another number. */
  follow(entry: KeyspaceEntry | undefined, workflows?: DirectoryState["workflows"]): void {
    if (entry === this.entry) return;
    const { number = -1, shards = [] } = entry ?? {};
    if (this.number >= 0 && number !== this.number) {
      this.formerNumber = this.number;
      const moving = [...(workflows?.values() ?? [])]
        .filter(isTransfer)
        .filter(({ keyspace }) => keyspace === this.name)
        .flatMap(({ sender, receiver }) => [sender.group, receiver.group]);
      this.removed = { groups: new Set([...this.listed, ...moving]), hook: this.hook };
      this.effectsUnderWay = new Map();
      this.isOfRemoved = true;
    }
    this.entry = entry;
    this.listed = new Set(shards.map(({ group }) => group));
    for (const shard of this.shards.values()) shard.isListed = this.listed.has(shard.group);
    if (number === this.number) return;
    if (number >= 0) this.isOutdated = false;
    this.number = number;
  }

  /** Is a group a shard of a removed keyspace of this name? Later code gets nothing of it. */
  isRemoved(group: number): boolean {
    return this.removed?.groups.has(group) === true && !this.listed.has(group);
  }

  /** The hook that hears of a shard. */
  hookOf(group: number): LeaderHook | undefined {
    return this.isRemoved(group) ? this.removed?.hook : this.hook;
  }

  /** Ends the machine that this node had of a shard, if any: calls find none of its keys any more. */
  retire(group: number): void {
    const shard = this.shards.get(group);
    if (shard === undefined) return;
    this.shards.delete(group);
    shard.close();
    this.tidying.begin(shard);
  }

  /** Keeps the machine of a shard on this node, in place of the one before. */
  add(shard: HostedShard): void {
    this.retire(shard.group);
    this.shards.set(shard.group, shard);
    shard.isListed = this.listed.has(shard.group);
    this.hasKeptShard ||= shard instanceof LedShard;
  }

  /** A key in use of a shard that this node leads, where the engine keeps its state. */
  liveKey(key: unknown): LiveKey | undefined {
    if (!this.hasKeptShard) return undefined;
    const found = findEntry(this.index, keyIdentity(key as Key));
    if (!(found instanceof LiveKey)) return undefined;
    found.isInUse = true;
    return found;
  }

  /** Takes a key of such a shard into use. Of another shard's it gives the hash, if it has made that. */
  useKey(key: unknown): LiveKey | KeyHash | undefined {
    if (!this.hasKeptShard) return undefined;
    const { engine, writer, number } = this;
    writer.reset();
    writeKey(writer, key);
    const encoded = writer.bytes.subarray(0, writer.length);
    const place = engine.hashKey(number, encoded);
    if (place?.group == null) return undefined;
    const shard = this.shards.get(place.group);
    return (shard instanceof LedShard && shard.use(encoded, place)) || place;
  }

  /** What the program has bound, unless it has removed the keyspace since. */
  get code(): BoundCode | undefined {
    const { module, hook = null, isChecked, expiry } = this;
    return module === undefined || this.isOutdated
      ? undefined
      : { module, hook, isChecked, expiry };
  }

  /**
   * Takes the code that the program binds; says whether any of it is new. The same module with nothing
   * else is what parts of a program bind that only want to call the keyspace: it changes nothing.
   */
  take({ module, hook, isChecked, expiry }: BoundCode): boolean {
    this.isOfRemoved = false;
    const isSame = module === this.module && !this.isOutdated;
    const nextHook = hook ?? (isSame ? this.hook : undefined);
    const nextChecked = isChecked || (isSame && this.isChecked);
    const nextExpiry = expiry ?? (isSame ? this.expiry : null);
    const isOther = nextHook !== this.hook || nextExpiry !== this.expiry;
    if (isSame && !isOther && nextChecked === this.isChecked) return false;
    this.expiry = nextExpiry;
    this.module = module;
    this.checks = callChecks(module);
    this.hook = nextHook;
    this.isChecked = nextChecked;
    this.isOutdated = false;
    return true;
  }
}
