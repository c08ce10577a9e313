/** One keyspace on a node: its bound module, local shards and cached keys. */

import { createHash } from "node:crypto";
import { type Key, keyIdentity, writeKey } from "../../base/codec/key.ts";
import { Writer } from "../../base/codec/writer.ts";
import { copyOptions } from "../../base/copy-options.ts";
import type { RaftKVError } from "../../base/errors.ts";
import { parseAnswer } from "../../calls/call.ts";
import { type KeyspaceReplica, Queries } from "../../calls/read/queries.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import type { DirectoryState, KeyspaceEntry } from "../../cluster/directory/state.ts";
import { isTransfer } from "../../cluster/directory/workflow.ts";
import { hasValidVersion } from "../../config/options/checks.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import type { DeferredCleanup } from "../../replica/host/cleanup.ts";
import { CachedKey } from "../../shard/cache/cached-key.ts";
import { forgetAllChecks } from "../../shard/cache/checked-values.ts";
import type { NativeShard } from "../../shard/leader/native-shard.ts";
import type { Expiry } from "../../shard/module/expiry.ts";
import type { LeaderHook, ValuePerKey } from "../../shard/module/module.ts";
import { findEntry, type KeyIndex } from "../../shard/protocol/entry.ts";
import type { Binding } from "../../shard/protocol/hosted-shard.ts";
import { KeyspaceFollowers } from "../../shard/read-cache/local-reads.ts";
import type { Core } from "../core/core.ts";
import { closureHashOf } from "../models/closures.ts";
import { callChecks } from "../models/define-value.ts";
import { fingerprintOf } from "../models/fingerprint.ts";
import { heapOf } from "../wiring/shard-context.ts";

/** The code and options that an application binds to a keyspace. */
export interface BoundCode {
  readonly module: ValuePerKey;
  readonly hook: LeaderHook | null;
  /** The default TTL. */
  readonly expiry: Expiry | null;
  /** Whether followers and clients may answer queries. If absent, the module decides. */
  readonly localReads?: boolean | undefined;
}

/** What a keyspace needs from `LocalKeyspaces`. */
export interface KeyspaceRegistry {
  /** The keyspaces of `Core.localMember`. */
  readonly localMember: { find(name: string): LocalKeyspace | undefined } | undefined;
  /** Whether this process takes read leases on shards of which it has no replica. */
  readonly holdsLeases: boolean;
  absenceOf(keyspace: LocalKeyspace): RaftKVError | undefined;
}

/** A keyspace that the application has bound or called on this node. */
export class LocalKeyspace implements KeyspaceReplica {
  readonly name: string;
  readonly index: KeyIndex = new Map();
  readonly followers: KeyspaceFollowers = new KeyspaceFollowers();
  /** Machines of this node's shards, by group. */
  readonly shards = new Map<number, NativeShard>();
  readonly queries: Queries;
  /** Whether this node has hosted a shard of the keyspace. */
  private hasShard = false;
  number = -1;
  /** The number that it had before it was last removed. */
  formerNumber = -1;
  module: ValuePerKey | undefined;
  /** Call validators, if the module came from `defineValue`. */
  checks: ReturnType<typeof callChecks>;
  hook: LeaderHook | undefined;
  /** See `ShardObserver`. */
  hookCallsInFlight = new Map<unknown, Promise<unknown>>();
  expiry: Expiry | null = null;
  private localReads: boolean | undefined;
  /** Identifies how the bound code answers queries; `null` if only leaders may answer. */
  readVersion: string | null = null;
  binding: Binding | null = null;
  /** Resolves when the read leases that were granted for earlier code have ended. */
  leasesEnded: Promise<void> | undefined;
  /**
   * Whether this application removed the keyspace after binding it. The module still serves if
   * another node registers the name again, as it does on all other nodes, but the next local
   * binding replaces it.
   */
  isOutdated = false;
  /**
   * Whether any node removed the keyspace since it was bound. The module's kind may then change.
   */
  predatesRemoval = false;
  /** The error that prevents calling the keyspace here, if any. */
  readonly absence: () => RaftKVError | undefined;
  private entry: KeyspaceEntry | undefined;
  /** The groups of its shards. */
  private listed: ReadonlySet<number> = new Set();
  /** The lingering groups of the last removed keyspace of this name, and their hook. */
  private removed: { groups: ReadonlySet<number | null>; hook: LeaderHook | undefined } | undefined;
  private readonly registry: KeyspaceRegistry;
  /** False on the member of a shared node, whose fast path belongs to its process's client. */
  private readonly hasFastPath: boolean;
  private readonly engine: NativeEngine;
  private readonly cleanup: DeferredCleanup;
  private readonly writer = new Writer();

  constructor(name: string, core: Core, registry: KeyspaceRegistry) {
    this.name = name;
    this.registry = registry;
    this.hasFastPath = core.caller === core;
    this.engine = core.engine;
    this.cleanup = core.host.cleanup;
    this.absence = () => registry.absenceOf(this);
    this.queries = new Queries(core.replicas, core.engine, core.reads, this, core.client.metrics);
    this.followers.countLoad = (group, load, missing) => core.reads.load.add(group, load, missing);
    if (registry.holdsLeases) this.queries.holdLeases(heapOf(core), this.followers);
  }

  /** The hash ranges of its shards, as far as this process knows. */
  get ranges(): KeyspaceEntry["shards"] {
    return this.entry?.shards ?? [];
  }

  get hasUniqueIndex(): boolean {
    return this.entry !== undefined && indexesOf(this.entry).indexes.some(({ unique }) => unique);
  }

  /**
   * Applies a directory change. `workflows` is from before the change. A keyspace that is
   * registered again after its removal has a new number.
   */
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
      this.hookCallsInFlight = new Map();
      this.predatesRemoval = true;
    }
    this.entry = entry;
    this.listed = new Set(shards.map(({ group }) => group));
    for (const shard of this.shards.values()) shard.isListed = this.listed.has(shard.group);
    this.queries.leases?.retain(this.listed);
    if (number === this.number) return;
    if (number >= 0) this.isOutdated = false;
    this.number = number;
  }

  /** Whether a group belongs to a removed keyspace of this name. Later bindings must not see it. */
  isRemoved(group: number): boolean {
    return this.removed?.groups.has(group) === true && !this.listed.has(group);
  }

  /** The groups of the last removed keyspace of this name. */
  get removedGroups(): number[] {
    return [...(this.removed?.groups ?? [])].filter((group) => group !== null);
  }

  /** The hook that receives a shard's events. */
  hookOf(group: number): LeaderHook | undefined {
    return this.isRemoved(group) ? this.removed?.hook : this.hook;
  }

  /** Closes a shard's local state machine, if any, so that calls no longer find its keys. */
  retire(group: number): void {
    const shard = this.shards.get(group);
    if (shard === undefined) return;
    this.shards.delete(group);
    shard.close();
    this.cleanup.begin(shard);
  }

  /** Registers a shard's state machine, replacing any previous one. */
  add(shard: NativeShard): void {
    this.retire(shard.group);
    this.shards.set(shard.group, shard);
    shard.isListed = this.listed.has(shard.group);
    this.hasShard = true;
  }

  /** The keyspace that has this process's replicas: this one, or its twin on the local member. */
  get hosted(): LocalKeyspace {
    const twin = this.registry.localMember?.find(this.name);
    return twin?.number === this.number ? twin : this;
  }

  /** Looks up a cached key of a locally led shard. */
  cachedKey(key: unknown): CachedKey | undefined {
    const { hosted } = this;
    if (!hosted.hasShard || !this.hasFastPath) return undefined;
    const found = findEntry(hosted.index, keyIdentity(key as Key));
    if (!(found instanceof CachedKey)) return undefined;
    found.isInUse = true;
    return found;
  }

  /** Caches a key of a locally led shard. Otherwise returns its hash, if it was computed. */
  useKey(key: unknown): CachedKey | KeyHash | undefined {
    const { hasShard, engine, shards } = this.hosted;
    if (!hasShard || !this.hasFastPath) return undefined;
    const { writer, number } = this;
    writer.reset();
    writeKey(writer, key);
    const encoded = writer.bytes.subarray(0, writer.length);
    const place = engine.hashKey(number, encoded);
    if (place?.group == null) return undefined;
    return shards.get(place.group)?.use(encoded, place) ?? place;
  }

  get valueQuery(): string | undefined {
    return this.module?.valueQuery;
  }

  /** Whether calls are known to name a function. A plain argument can have the same form. */
  get hasNamedCalls(): boolean {
    return this.checks !== undefined;
  }

  /** Refuses a command that would fail on every key. @throws `INVALID_ARGUMENT` */
  checkBulkCommand(call: unknown): void {
    this.checks?.commands.check(call);
    this.checks?.schemas?.checkArgument(this.name, call);
  }

  /** Applies the `output` schema of the function that `call` names, if any, to its answer. */
  parsed(
    kind: "command" | "query",
    key: unknown,
    call: unknown,
    answer: Promise<unknown>,
  ): Promise<unknown> {
    const parse = this.checks?.outputs?.parserOf(this.name, call);
    if (parse === undefined) return answer;
    const ownKey = copyOptions(key);
    return answer.then((result) =>
      kind === "command" ? parse(result, ownKey, "applied") : parseAnswer(parse, result, ownKey),
    );
  }

  /** The current binding, unless the application has since removed the keyspace. */
  get code(): BoundCode | undefined {
    const { module, hook = null, expiry, localReads } = this;
    return module === undefined || this.isOutdated
      ? undefined
      : { module, hook, expiry, localReads };
  }

  /** Whether a new binding takes effect. One that predates a removal yields even if it "stays". */
  mayRebind(former: "replaced" | "stays"): boolean {
    if (former === "replaced" || this.module === undefined || this.isOutdated) return true;
    return this.predatesRemoval && this.number < 0;
  }

  /**
   * Applies a binding and returns whether anything changed. Binding the same module alone keeps the
   * hook and options, because code that only needs a handle does that.
   */
  rebind({ module, hook, expiry, localReads }: BoundCode): boolean {
    this.predatesRemoval = false;
    const isSame = module === this.module && !this.isOutdated;
    const nextHook = hook ?? (isSame ? this.hook : undefined);
    const nextExpiry = expiry ?? (isSame ? this.expiry : null);
    const nextLocalReads = localReads ?? (isSame ? this.localReads : undefined);
    const isOther =
      nextHook !== this.hook || nextExpiry !== this.expiry || nextLocalReads !== this.localReads;
    if (isSame && !isOther) return false;
    this.expiry = nextExpiry;
    this.localReads = nextLocalReads;
    if (this.module !== undefined && module !== this.module) forgetAllChecks();
    this.module = module;
    this.checks = callChecks(module);
    this.hook = nextHook;
    this.isOutdated = false;
    const code = this.code as BoundCode;
    this.readVersion = readVersionOf(code);
    this.binding = bindingOf(code);
    const { name: keyspace, readVersion: version } = this;
    this.queries.leases?.bind(
      version === null
        ? null
        : { keyspace, module, expiry: nextExpiry, versions: leaseVersionsOf(code, version) },
    );
    return true;
  }
}

/** A module's `version` need not cover its commands, so the source text counts too. */
function bindingOf({ module, hook, expiry }: BoundCode): Binding {
  const observesQueries = hook?.onQueryAnswered !== undefined;
  let version: string | undefined;
  return {
    observesCommands: (hook?.onCommandCommitted ?? hook?.onChanges) !== undefined,
    observesQueries,
    // On demand, because describing schemas takes time.
    get version() {
      version ??= createHash("sha256")
        .update(
          [fingerprintOf(module), String(module.version), expiry !== null, observesQueries].join(),
        )
        .digest("base64")
        .slice(0, 8);
      return version;
    },
  };
}

/** Leaders grant read leases only to processes that compute the same string. */
function readVersionOf({ module, hook, expiry, localReads }: BoundCode): string | null {
  // That hook is promised every query, on the leader.
  if (localReads === false || hook?.onQueryAnswered !== undefined) return null;
  const version =
    (localReads ?? module.readsLocally)
      ? (module.version ?? module.builtInVersion ?? fingerprintOf(module))
      : modelVersionOf(module);
  if (version === null) return null;
  const slidingTtl = expiry?.since === "use" ? expiry.after : 0;
  const text = JSON.stringify([module.kind, version, slidingTtl]);
  // Every lease request carries it, so its length must not depend on the application.
  return createHash("sha256").update(text).digest("hex").slice(0, 16);
}

/**
 * Without `localReads: true`, nobody has promised that `version` follows the queries. So everything
 * that their results depend on must be equal. `null` if that cannot be told, and for other modules.
 */
function modelVersionOf(module: ValuePerKey): unknown[] | null {
  const { queryCode, version } = module;
  if (queryCode === undefined || !hasValidVersion(module)) return null;
  const closures = closureHashOf(queryCode);
  return closures === null ? null : [version, fingerprintOf(module), closures];
}

/** A client does not know whether the members have passed `localReads: true`, so it tries both. */
function leaseVersionsOf(code: BoundCode, version: string): string[] {
  const byDefault = code.localReads ? readVersionOf({ ...code, localReads: undefined }) : null;
  return [...new Set([byDefault ?? version, version])];
}
