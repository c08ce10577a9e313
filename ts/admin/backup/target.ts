/** The cluster side of a restore. */

import { isSavedGroup, savedNameOf } from "../../backup/group-names.ts";
import type {
  HeldKeyspace,
  PlacedEntries,
  Registration,
  RestoreStep,
  RestoreTarget,
  TargetKeyspace,
  WantedKeyspace,
} from "../../backup/ports.ts";
import { type Key, keyIdentity, Reader, Writer, writeKey } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause, within } from "../../base/flow/deadline.ts";
import { checkIndexes } from "../../base/indexes/definition.ts";
import { hasEach } from "../../base/indexes/fields.ts";
import {
  BACKUP_OWNER_POLL_MS,
  BACKUP_OWNER_WAIT_MS,
  BACKUP_PIECE_BYTES,
  PLACED_ENTRY_BYTES_MAX,
} from "../../base/limits.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import { CONVERTING_GROUP, commandError, conversionError } from "../../calls/call.ts";
import { timeoutForPayload } from "../../calls/rpc/spool.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import { DIRECTORY_NAME, type KeyspaceEntry } from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import { ELEMENT_INDEXES_LEVEL } from "../../cluster/placement/feature-level.ts";
import { heldGroups } from "../../cluster/placement/state.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { GROUP_HOLD_KEY } from "../../shard/leader/group-hold.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import { indexOfInvalidTerm, TermChecks } from "../../shard/module/term-checks.ts";
import { TermConverter } from "../../shard/module/term-converter.ts";
import { type EntryImage, readEntry, writeBackupEntry } from "../../shard/protocol/entry-codec.ts";
import { type ConflictRule, type PlacedReply, shardRead } from "../../shard/protocol/requests.ts";
import { NOTHING_PLACED } from "../../shard/protocol/restore.ts";
import { findKeyspace } from "../lookup.ts";
import type { AdminPorts } from "../ports.ts";
import { askLeaders } from "./group-holds.ts";
import {
  addGroups,
  describeGroups,
  findRegistered,
  holdPoints,
  inspectGroups,
  syncDirectory,
  syncFleet,
} from "./groups.ts";
import {
  changeEach,
  checkedOwner,
  endHold,
  holdKeyspaces,
  releaseKeyspaces,
  untilUnblocked,
} from "./holds.ts";
import { ClusterSource } from "./source.ts";

/** A keyspace whose shards do not report their key counts this soon is assumed to have keys. */
const KEY_COUNT_TIMEOUT_MS = 1_000;

const HOSTED_STORE = { builtIn: { kind: "store", version: 1 }, isHosted: true } as const;

/** The hash under which a consensus group's leader caches its only key. */
const GROUP_KEY_HASH = { hash: 0, fingerprint: 0 } as const;

/** A backup entry with its hash in this cluster. */
interface HashedEntry {
  readonly key: Key;
  readonly hash: number;
  readonly bytes: Uint8Array;
}

/** Entries for one group that fit in one command. */
interface Batch {
  readonly group: number;
  readonly entries: readonly HashedEntry[];
}

/** Sends entries to the shards that own them, and resends those whose range has moved. */
export class ClusterTarget implements RestoreTarget {
  readonly source: ClusterSource;
  private readonly ports: AdminPorts;
  private readonly signal: AbortSignal | undefined;

  /** `signal` cancels waits for a shard. */
  constructor(ports: AdminPorts, signal?: AbortSignal) {
    this.ports = ports;
    this.signal = signal;
    this.source = new ClusterSource(ports, signal);
  }

  async inspect(wanted: readonly WantedKeyspace[]): Promise<TargetKeyspace[]> {
    const { ports } = this;
    const keyspaces = await this.withModules(wanted);
    const existing = keyspaces.filter(
      ({ name }) => ports.directory().keyspaces.get(name)?.shards.length,
    );
    const described = await Promise.all(existing.map(({ name }) => this.describe(name)));
    return [...described, ...(await inspectGroups(ports, wanted.filter(isGroup)))];
  }

  async begin(wanted: readonly WantedKeyspace[]): Promise<TargetKeyspace[]> {
    const { ports } = this;
    const keyspaces = await this.withModules(wanted);
    if (keyspaces.some(({ indexes }) => checkIndexes(indexes).some(hasEach)))
      await ports.enableFeatureLevel(ELEMENT_INDEXES_LEVEL);
    const groups = await addGroups(ports, wanted.filter(isGroup));
    for (const keyspace of keyspaces) {
      const known = ports.directory().keyspaces.get(keyspace.name);
      if (known === undefined || known.shards.length === 0) await ports.register(keyspace);
      // The cluster's definition of a name is the one that its application expects.
      const own = indexesOf(findKeyspace(ports, keyspace.name)).indexes.map(({ name }) => name);
      const missing = checkIndexes(keyspace.indexes).filter(({ name }) => !own.includes(name));
      if (missing.length > 0) await ports.addIndexes(keyspace.name, missing);
    }
    return [...(await Promise.all(keyspaces.map(({ name }) => this.describe(name)))), ...groups];
  }

  /** Chooses and checks the module of each keyspace, and leaves out the groups. */
  private async withModules(all: readonly WantedKeyspace[]): Promise<WantedKeyspace[]> {
    const { ports } = this;
    const wanted = all.filter((it) => !isGroup(it));
    if (wanted.length === 0) return [];
    await syncDirectory(ports);
    return wanted.map((keyspace) => {
      const { name, builtIn, isCopy } = keyspace;
      const isServed = ports.directory().keyspaces.has(name) || ports.isBound(name);
      const chosen = isCopy && !builtIn && !isServed ? { ...keyspace, ...HOSTED_STORE } : keyspace;
      this.checkModule(chosen);
      return chosen;
    });
  }

  /** Checks that the cluster has, or can host, the module that wrote a keyspace's values. */
  private checkModule({ name, builtIn, isCopy }: WantedKeyspace): void {
    const { ports } = this;
    const known = ports.directory().keyspaces.get(name);
    const kind = known?.settings.builtIn?.kind;
    if (builtIn && kind !== undefined && kind !== builtIn.kind) {
      const message = `keyspace ${name} holds the part ${kind}, but the backup holds ${builtIn.kind}: remove the keyspace, or restore only the others`;
      throw new RaftKVError("INVALID_MODULE", message, { keyspace: name });
    }
    // A store can hold any values, but a part and an application's module would misread each other's.
    if (isCopy && (builtIn ? known?.settings.isCustom : (kind ?? "store") !== "store")) {
      const message = `keyspace ${name} has another module than the saved keyspace: choose another name for the copy`;
      throw new RaftKVError("INVALID_MODULE", message, { keyspace: name });
    }
    if (known !== undefined || ports.isBound(name)) return;
    if (!builtIn) throw notBound(name);
    if (ports.canHost(builtIn)) return;
    const message = `keyspace ${name} needs version ${builtIn.version} of the part ${builtIn.kind}: upgrade raft-kv on the nodes, then restore again`;
    throw new RaftKVError("MODULE_NOT_BOUND", message, { keyspace: name });
  }

  private async describe(name: string): Promise<TargetKeyspace> {
    const { number, shards, settings } = findKeyspace(this.ports, name);
    const empty = shards.map(async ({ group, start, end }) => {
      const reply = await this.ports.shardRead(group, shardRead.status()).catch(() => undefined);
      return (
        reply?.type === "status" && reply.keys === 0 && reply.start === start && reply.end === end
      );
    });
    const answers = await within(Promise.all(empty), KEY_COUNT_TIMEOUT_MS, undefined);
    const needsCheck = !Array.isArray(answers) || answers.includes(false);
    const needsMarks = this.ports.restoreMarker(name) !== undefined;
    const uniqueIndexes = indexesOf({ settings }).indexes.filter(
      ({ unique, stage }) => unique && stage !== "building",
    );
    const now = this.ports.schedules.now();
    // The leases in a partly restored queue may be saved ones, which nobody holds.
    const hasJobs = needsMarks && needsCheck && settings.hold?.by !== "restore";
    const jobs = hasJobs ? await this.ports.countJobs(name) : undefined;
    const module = { ...(needsMarks && { needsMarks, jobs }), kind: settings.builtIn?.kind };
    const upgrade = this.ports.hasUpgrade(name) && ({ hasUpgrade: true } as const);
    return { name, number, needsCheck, canHold: true, ...module, ...upgrade, uniqueIndexes, now };
  }

  async convert(keyspace: Registration, entries: Uint8Array): Promise<Uint8Array> {
    const entry = findRegistered(this.ports, keyspace, "restore");
    const upgrade = this.ports.moduleOf(entry.name)?.modelUpgrade;
    if (upgrade === undefined) throw lacksUpgrade(entry.name);
    const converter = new TermConverter(upgrade, indexesOf(entry).indexes);
    const writer = new Writer();
    for (const reader = new Reader(entries); reader.at < entries.length;) {
      const image = decodeEntry(reader);
      const value = converter.convert(image.value);
      if (value !== image.value) writeBackupEntry(writer, { ...image, value });
    }
    return writer.copy();
  }

  async check(
    keyspace: Registration,
    entries: Uint8Array,
    rule: ConflictRule = { overwrite: false },
  ): Promise<PlacedEntries> {
    const { ports } = this;
    if (rule.isImport) checkElements(findRegistered(ports, keyspace, "restore"), entries);
    return this.route(keyspace, entries, rule.overwrite, async (group, bytes) => {
      const leader = await ports.leader(group);
      if (leader === 0) return NOTHING_PLACED;
      const reply = await ports.conflicts.check(leader, group, bytes, rule);
      if (reply.type !== "refused") return reply;
      throw commandError(new Refusal("COMMAND_FAILED", reply.message), { keyspace: keyspace.name });
    });
  }

  async place(
    keyspace: Registration,
    entries: Uint8Array,
    { overwrite, keepExisting, exact, isImport }: ConflictRule,
  ): Promise<PlacedEntries> {
    if (isImport) await this.beforeImport(keyspace, entries);
    const rule = {
      overwrite,
      ...(keepExisting && { keepExisting }),
      ...(exact && overwrite && { exact }),
      ...(isImport && { isImport }),
    };
    return this.route(keyspace, entries, overwrite, (group, bytes) =>
      this.write(keyspace, group, bytes, rule),
    );
  }

  private async beforeImport(keyspace: Registration, entries: Uint8Array): Promise<void> {
    const { ports } = this;
    const entry = findRegistered(ports, keyspace, "restore");
    checkElements(entry, entries);
    const { name, settings } = entry;
    const options = { wasImported: true } as const;
    if (!settings.wasImported)
      await ports.directoryCommand({ type: "setKeyspaceOptions", name, options });
    // Shards cannot tell an import's entries from those of the restore that blocks them.
    if (settings.hold?.blocks)
      await untilUnblocked(ports, name, this.hashEntries(keyspace, entries, undefined));
  }

  async swap(keyspace: Registration, entries: Uint8Array): Promise<void> {
    const { name, number } = findRegistered(this.ports, keyspace, "restore");
    const keyed = this.hashEntries(keyspace, entries, undefined);
    const owner = await checkedOwner(this.ports, keyspace);
    await this.ports.commitEntries({ name, number, ...(owner && { owner }) }, keyed, this.signal);
  }

  async hold(keyspaces: readonly HeldKeyspace[], by: RestoreHold["by"]): Promise<void> {
    await holdKeyspaces(this.ports, keyspaces, by, this.signal);
    await holdPoints(this.ports, this.groupIds(keyspaces), true);
  }

  async release(keyspaces: readonly HeldKeyspace[], by: RestoreHold["by"]): Promise<void> {
    const own = keyspaces.filter(({ name, number }) => {
      const entry = isSavedGroup(name) ? undefined : this.ports.directory().keyspaces.get(name);
      return entry !== undefined && entry.number === (number ?? entry.number);
    });
    if (by === "restore") for (const { name } of own) await this.ports.completeIndexes(name);
    await releaseKeyspaces(this.ports, [...own, ...keyspaces.filter(isGroup)], by);
    await holdPoints(this.ports, this.groupIds(keyspaces), false);
  }

  private groupIds(keyspaces: readonly Registration[]): number[] {
    return keyspaces.filter(isGroup).map((it) => findRegistered(this.ports, it, "restore").number);
  }

  /** Ends all holds, accepting the data as it is. Returns the names of their keyspaces. */
  async abandon(): Promise<string[]> {
    const { ports } = this;
    await syncFleet(ports);
    const hasKeyspaces = ports.fleet().groups.get(DIRECTORY_NAME) !== undefined;
    if (hasKeyspaces) await syncDirectory(ports);
    const { groups } = describeGroups(ports);
    const holds = await askLeaders(ports, this.groupIds(groups));
    const keyspaces = hasKeyspaces ? [...ports.directory().keyspaces.values()] : [];
    const held = [
      ...keyspaces.filter(({ settings }) => settings.hold),
      ...groups.filter(({ number = 0 }) => holds.get(number)),
    ];
    await changeEach(ports, held, async ({ name, number }) => {
      await this.mark({ name, number }, "finish");
      await endHold(ports, { name, number });
    });
    const names = [...held.map(({ name }) => name), ...heldGroups(ports.fleet()).map(savedNameOf)];
    await holdPoints(ports, ports.fleet().restorePoints?.heldGroups ?? [], false);
    return [...new Set(names)].sort();
  }

  async mark(keyspace: Registration, step: RestoreStep): Promise<void> {
    const { ports } = this;
    if (!["start", "finish"].includes(step)) {
      throw new RaftKVError("INVALID_ARGUMENT", 'the step must be "start" or "finish"');
    }
    const key = ports.restoreMarker(keyspace.name);
    if (key === undefined) return;
    const entry = { hash: 0, fingerprint: 0, version: 0, size: 0, ends: 0, alarms: null };
    const value = step === "finish" ? Date.now() : -Date.now();
    const writer = new Writer();
    writeBackupEntry(writer, { ...entry, key, identity: keyIdentity(key), value });
    const send = (group: number, bytes: Uint8Array) =>
      this.write(keyspace, group, bytes, { overwrite: true });
    await this.route(keyspace, writer.copy(), true, send, true);
  }

  /** Sends each entry to the shard that owns it, until all are covered by a reply. */
  private async route(
    keyspace: Registration,
    entries: Uint8Array,
    overwrite: boolean,
    send: (group: number, entries: Uint8Array) => Promise<PlacedReply>,
    isMark = false,
  ): Promise<PlacedEntries> {
    const { ports } = this;
    const deadline = new Deadline(timeoutForPayload(BACKUP_OWNER_WAIT_MS, entries.length));
    const total = { placed: 0, equal: 0, differing: 0, kept: 0, deleted: 0, example: "" };
    // A marker in the backup says nothing about this restore.
    const marker = isGroup(keyspace) ? GROUP_HOLD_KEY : ports.restoreMarker(keyspace.name);
    let left = this.hashEntries(keyspace, entries, isMark ? undefined : marker);
    for (;;) {
      let failure: unknown;
      const shards = routedShards(findRegistered(ports, keyspace, "restore"));
      const serving = shards.filter(({ group }) => group !== CONVERTING_GROUP);
      const batches = batchByOwner(left, serving);
      left = batches.unowned;
      const work = batches.list.map(async ({ group, entries }) => {
        try {
          const reply = await send(group, Buffer.concat(entries.map(({ bytes }) => bytes)));
          add(total, reply);
          left.push(...entries.filter(({ hash }) => hash < reply.start || hash >= reply.end));
        } catch (error) {
          failure = isRetryable(error) ? failure : error;
          left.push(...entries);
        }
      });
      await Promise.all(work);
      if (failure !== undefined) throw failure;
      if (left.length === 0 || (total.differing > 0 && !overwrite)) return total;
      ports.checkFollows();
      if (deadline.isOver())
        throw serving.length < shards.length
          ? conversionError({ keyspace: keyspace.name })
          : noOwner(keyspace.name);
      await pause(BACKUP_OWNER_POLL_MS);
      this.signal?.throwIfAborted();
    }
  }

  private async write(
    keyspace: Registration,
    group: number,
    entries: Uint8Array,
    rule: ConflictRule,
  ): Promise<PlacedReply> {
    const { ports } = this;
    const { length } = entries;
    const owner = await checkedOwner(ports, keyspace);
    if (length <= PLACED_ENTRY_BYTES_MAX) {
      const command = { type: "place", entries: new Uint8Array(entries), ...rule, owner } as const;
      return (await ports.shardCommand(group, command)) as PlacedReply;
    }
    const leader = await ports.leader(group);
    if (leader === 0) return NOTHING_PLACED;
    const place = (id: string) =>
      ports.shardCommand(group, { type: "placeSpooled", id, length, ...rule, owner });
    return (await ports.spool.withUpload(leader, entries, place)) as PlacedReply;
  }

  /** Splits a chunk into entries and rehashes their keys for this cluster. */
  private hashEntries(
    keyspace: Registration,
    entries: Uint8Array,
    skipped: string | undefined,
  ): HashedEntry[] {
    const { name, number } = findRegistered(this.ports, keyspace, "restore");
    const found: HashedEntry[] = [];
    const reader = new Reader(entries);
    const key = new Writer();
    while (reader.at < entries.length) {
      const from = reader.at;
      const image = decodeEntry(reader);
      if (skipped !== undefined && image.key === skipped) continue;
      key.reset();
      writeKey(key, image.key);
      const hashes = isSavedGroup(name)
        ? GROUP_KEY_HASH
        : this.ports.hashOf(number, key.bytes.subarray(0, key.length));
      if (hashes === null) throw noOwner(keyspace.name);
      const { hash } = hashes;
      const fingerprint = hashes.fingerprint | 0;
      let bytes = entries.subarray(from, reader.at);
      if (hash !== image.hash || fingerprint !== image.fingerprint) {
        const writer = new Writer();
        writeBackupEntry(writer, { ...image, hash, fingerprint });
        bytes = writer.copy();
      }
      found.push({ key: image.key as Key, hash, bytes });
    }
    return found;
  }
}

function isGroup({ name }: Registration): boolean {
  return isSavedGroup(name);
}

function decodeEntry(reader: Reader): EntryImage {
  try {
    return readEntry(reader);
  } catch (cause) {
    throw new RaftKVError("INVALID_ARGUMENT", "the entries of the backup cannot be read", {
      cause,
    });
  }
}

/** Groups entries by their owner according to the directory. */
function batchByOwner(
  entries: readonly HashedEntry[],
  shards: readonly { readonly start: number; readonly end: number; readonly group: number }[],
): { list: Batch[]; unowned: HashedEntry[] } {
  const byGroup = new Map<number, HashedEntry[]>();
  const unowned: HashedEntry[] = [];
  // Entries are nearly sorted by hash, so the previous owner usually matches.
  let owner: (typeof shards)[number] | undefined;
  for (const entry of entries) {
    const owns = ({ start, end }: { start: number; end: number }) =>
      start <= entry.hash && entry.hash < end;
    if (owner === undefined || !owns(owner)) owner = shards.find(owns);
    if (owner === undefined) {
      unowned.push(entry);
      continue;
    }
    const known = byGroup.get(owner.group);
    if (known === undefined) byGroup.set(owner.group, [entry]);
    else known.push(entry);
  }
  const list = [...byGroup].flatMap(([group, all]) =>
    splitBySize(all).map((part) => ({ group, entries: part })),
  );
  return { list, unowned };
}

/** Splits entries into batches that each fit in a command. */
function splitBySize(entries: readonly HashedEntry[]): HashedEntry[][] {
  const parts: HashedEntry[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  for (const entry of entries) {
    const { length } = entry.bytes;
    if (bytes + length > BACKUP_PIECE_BYTES) {
      parts.push([]);
      bytes = 0;
    }
    parts.at(-1)?.push(entry);
    bytes += length;
  }
  return parts;
}

function add(
  total: { -readonly [Field in keyof PlacedEntries]-?: PlacedEntries[Field] },
  reply: PlacedReply,
): void {
  total.placed += reply.placed;
  total.equal += reply.equal;
  const { differing, kept = 0 } = reply;
  if (differing + kept > 0 && total.differing === 0) total.example = describeKey(reply.example);
  total.differing += differing;
  total.kept += kept;
  total.deleted += reply.deleted ?? 0;
}

/** `NO_SUCH_SHARD` is retryable here: the keys of a merged shard have a new owner. */
function isRetryable(error: unknown): boolean {
  if (!(error instanceof RaftKVError)) return false;
  return error.action === "retry" || error.code === "NO_SUCH_SHARD";
}

function notBound(keyspace: string): RaftKVError {
  const message =
    `there is no keyspace ${keyspace}, and no node has its code: start the application that ` +
    "calls openKeyspace with it, then restore again";
  return new RaftKVError("MODULE_NOT_BOUND", message, { keyspace });
}

function lacksUpgrade(keyspace: string): RaftKVError {
  const message =
    `the unique indexes of keyspace ${keyspace} cannot be checked, because this node does not run its model's ` +
    "upgrade. Nothing was restored. Restore through a member that opens the keyspace with the latest release";
  return new RaftKVError("MODULE_NOT_BOUND", message, { keyspace, outcome: "not applied" });
}

function noOwner(keyspace: string): RaftKVError {
  const message = `no shard of keyspace ${keyspace} currently accepts the entries; retry the restore later`;
  return new RaftKVError("NO_LEADER", message, { keyspace });
}

/**
 * Refuses imported values that an `{ each }` field cannot hold. Shards keep them, because a backup
 * can have values that are older than the index. @throws `INVALID_TERM`
 */
function checkElements(keyspace: KeyspaceEntry, entries: Uint8Array): void {
  const { version, indexes } = indexesOf(keyspace);
  if (!indexes.some(hasEach)) return;
  const checks = new TermChecks(keyspace.name, { version, indexes: indexes.filter(hasEach) });
  for (const reader = new Reader(entries); reader.at < entries.length;) {
    const { key, value } = decodeEntry(reader);
    const refusal = checks.check(key, value);
    if (refusal === null) continue;
    const details = { keyspace: keyspace.name, index: indexOfInvalidTerm(refusal) };
    throw new RaftKVError("INVALID_TERM", refusal.message, { ...details, outcome: "not applied" });
  }
}
