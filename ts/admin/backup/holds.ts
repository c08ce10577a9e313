/** Sets and ends the holds of restores and imports, and keeps backups out of their scope. */

import { groupOf, isSavedGroup } from "../../backup/group-names.ts";
import type {
  HeldKeyspace,
  Registration,
  ScannedKeyspace,
  SnapshotSource,
} from "../../backup/ports.ts";
import { decodeValue, type Key } from "../../base/codec/index.ts";
import type { BlockedKeys, KeyPrefix } from "../../base/codec/key-prefix.ts";
import { isTransient, RaftKVError } from "../../base/errors.ts";
import { Deadline, ENDED, pause, within } from "../../base/flow/deadline.ts";
import { BACKUP_OWNER_POLL_MS, BACKUP_OWNER_WAIT_MS, HASH_END } from "../../base/limits.ts";
import { isClaimedBy, type RestoreClaim, type RestoreHold } from "../../base/restore-hold.ts";
import { callError, DEFAULT_CALL_MS } from "../../calls/call.ts";
import { indexesOf } from "../../cluster/directory/indexes.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import { boundsOfPrefix } from "../../config/options/list-options.ts";
import {
  EVERY_KEY,
  type KeyBounds,
  type PlacedReply,
  shardCommand,
} from "../../shard/protocol/requests.ts";
import { blocksKey } from "../../shard/protocol/restore-scope.ts";
import type { AdminPorts } from "../ports.ts";
import { hasClaim } from "./claims.ts";
import { changeGroupHold, holdOfGroup } from "./group-holds.ts";
import { findRegistered, syncDirectory } from "./groups.ts";

/** The claim that a request describes. */
type OwnClaim = Omit<RestoreClaim, "since">;

/** Parts whose keys are independent, and whose users would lose leases that they cannot renew. */
const NEVER_BLOCKED: readonly unknown[] = ["locks", "presence", "schedules"];

/** Resolves once nobody else can change the keys that it `blocks`. @throws `UPGRADE_REQUIRED` */
export async function holdKeyspaces(
  ports: AdminPorts,
  keyspaces: readonly HeldKeyspace[],
  by: RestoreHold["by"],
  signal: AbortSignal | undefined,
): Promise<void> {
  const blocking = keyspaces.filter((it) => blockedBy(ports, it));
  if (blocking.length > 0 || keyspaces.some((it) => it.hasHookCalls)) await checkMembers(ports);
  const free = new Set<string>();
  const since = Date.now();
  try {
    await changeHolds(ports, keyspaces, (hold, own, name) => {
      const earlier = hold?.claims ?? [];
      const others = earlier.flatMap((it) => afterStartOf(own, it));
      const isOfOldRestore = hold?.by === "restore" && earlier.length === 0;
      if (!isOfOldRestore && others.length === earlier.length) free.add(name);
      else free.delete(name);
      if (by === "restore") return holdOf([...others, { ...own, since }], since);
      // The end of an import must not release an unfinished restore.
      return hold?.by === "restore" ? hold : { by, since };
    });
    await Promise.all(
      blocking.filter(isKeyspace).map((keyspace) => drain(ports, keyspace, signal)),
    );
  } catch (error) {
    // Nothing has been written, so one unavailable keyspace must not leave the others blocked.
    const undone = keyspaces.filter(({ name }) => free.has(name));
    await changeHolds(ports, undone, (hold, own) => without(hold, by, own));
    throw error;
  }
}

/** What remains of an earlier claim when a restore starts. */
function afterStartOf(own: OwnClaim, earlier: RestoreClaim): RestoreClaim[] {
  if (covers(own.keys, earlier.keys) && (own.overwrites || !earlier.overwrites)) return [];
  // Its other keys are still incomplete, but it must not write over those of the later restore.
  const isStopped = own.overwrites && overlaps(own.keys, earlier.keys);
  return [isStopped ? { ...earlier, owner: null } : earlier];
}

/** Ends only the caller's own claims. @throws `RESTORE_SUPERSEDED` if a restore has lost one */
export async function releaseKeyspaces(
  ports: AdminPorts,
  keyspaces: readonly HeldKeyspace[],
  by: RestoreHold["by"],
): Promise<void> {
  // A restore that has lost one keyspace is unfinished in all.
  for (const keyspace of keyspaces) await checkedOwner(ports, keyspace);
  await changeHolds(ports, keyspaces, (hold, own, name) => {
    if (own.overwrites && !hold?.claims?.some((it) => isSame(it, own))) throw superseded(name);
    return without(hold, by, own);
  });
}

/**
 * Returns the token for a restore's next write. The leader checks it too, since this member may be
 * behind, or freeze before it sends.
 *
 * @throws `RESTORE_SUPERSEDED`
 */
export async function checkedOwner(
  ports: AdminPorts,
  keyspace: Registration,
): Promise<string | undefined> {
  const { name, owner } = keyspace;
  if (owner === undefined || !canBeHeld(ports, keyspace)) return undefined;
  if (isSavedGroup(name)) {
    if (isClaimedBy(await holdOfGroup(ports, keyspace), owner)) return owner;
    throw superseded(name);
  }
  if (hasClaim(ports.directory(), name, owner)) return owner;
  // Another member may have recorded the claim.
  await syncDirectory(ports);
  findRegistered(ports, { name }, "restore");
  if (hasClaim(ports.directory(), name, owner)) return owner;
  throw superseded(name);
}

/** Ends a keyspace's hold, whoever has claims in it. */
export function endHold(ports: AdminPorts, keyspace: Registration): Promise<void> {
  return changeHolds(ports, [keyspace], () => null);
}

function superseded(name: string): RaftKVError {
  const message = `the restore stopped at ${name}, because it was abandoned or a later restore took over its keys`;
  return new RaftKVError("RESTORE_SUPERSEDED", message, subjectOf(name));
}

function subjectOf(name: string): { group: string } | { keyspace: string } {
  return isSavedGroup(name) ? { group: groupOf(name) } : { keyspace: name };
}

/** What remains of a hold when one restore or import ends. */
function without(
  hold: RestoreHold | null,
  by: RestoreHold["by"],
  own: OwnClaim,
): RestoreHold | null {
  if (hold?.by !== by) return hold;
  return holdOf(hold.claims?.filter((it) => !isSame(it, own)) ?? [], hold.since);
}

function holdOf(claims: readonly RestoreClaim[], since: number): RestoreHold | null {
  if (claims.length === 0) return null;
  const blocks = claims.filter((it) => it.overwrites).map(({ keys }) => keys);
  return { by: "restore", since, claims, ...(blocks.length > 0 && { blocks }) };
}

/** The CLI of 0.5.0 sends no token, so all of its runs share the empty one. */
function claimOf(ports: AdminPorts, keyspace: HeldKeyspace, keyspaces: number): OwnClaim {
  const { owner = "", blocks, adds, point } = keyspace;
  const overwrites = blockedBy(ports, keyspace) !== undefined;
  const keys = keysOf(blocks ?? adds);
  return { owner, keys, overwrites, keyspaces, ...(point !== undefined && { point }) };
}

function isSame(claim: RestoreClaim, own: OwnClaim): boolean {
  return claim.owner === own.owner && claim.overwrites === own.overwrites;
}

/** Runs a change of holds on every keyspace, whichever fail, and tells the members. */
export async function changeEach<K>(
  ports: AdminPorts,
  keyspaces: readonly K[],
  change: (keyspace: K) => Promise<unknown>,
): Promise<void> {
  const changes = keyspaces.map(change);
  await Promise.allSettled(changes);
  await ports.spreadHolds();
  await Promise.all(changes);
}

/** Waits while a restore blocks one of these keys. @throws `RESTORE_IN_PROGRESS` */
export async function untilUnblocked(
  ports: AdminPorts,
  keyspace: string,
  entries: readonly { readonly key: Key }[],
): Promise<void> {
  for (const deadline = new Deadline(DEFAULT_CALL_MS); ; await pause(BACKUP_OWNER_POLL_MS)) {
    const blocks = ports.directory().keyspaces.get(keyspace)?.settings.hold?.blocks;
    if (blocks === undefined || !entries.some(({ key }) => blocksKey(blocks, key))) return;
    if (deadline.isOver()) throw callError("RESTORE_IN_PROGRESS", "not applied", { keyspace });
  }
}

/**
 * Lets `snapshots` take a snapshot only while no restore overwrites its keys, and else throw
 * `RESTORE_IN_PROGRESS`. A consensus group stores its hold, so it waits for any restore.
 */
export function outsideRestores(
  ports: AdminPorts,
  snapshots: SnapshotSource,
  signal?: AbortSignal,
): SnapshotSource {
  const take: SnapshotSource["take"] = async (all) => {
    const keyspaces = all.filter(isKeyspace);
    const settingsOf = ({ name }: Registration) => ports.directory().keyspaces.get(name)?.settings;
    const versions = () => keyspaces.map((it) => settingsOf(it)?.indexes?.version ?? 0).join();
    const isBlocked = ({ name, scope }: ScannedKeyspace) => {
      const keys = blockedBy(ports, { name, blocks: scope }) ?? EVERY_KEY;
      return settingsOf({ name })?.hold?.blocks?.some((it) => overlaps(it, keys));
    };
    let group: Registration | undefined;
    for (const deadline = new Deadline(DEFAULT_CALL_MS); ; await pause(BACKUP_OWNER_POLL_MS)) {
      signal?.throwIfAborted();
      if (group && !(await holdOfGroup(ports, group))) group = undefined;
      const [held, before] = [group ?? keyspaces.find(isBlocked), versions()];
      if (held && deadline.isOver())
        throw callError("RESTORE_IN_PROGRESS", "not applied", subjectOf(held.name));
      if (held) continue;
      const taken = await snapshots.take(all);
      if (keyspaces.length > 0)
        await syncDirectory(ports).catch(async (error: unknown) => {
          await snapshots.release(taken);
          throw error;
        });
      const range = taken.ranges.find((it) => it.isHeld && isSavedGroup(it.keyspace));
      group = range && { name: range.keyspace };
      // A restore may have begun, and even ended. Only another one, or a new index, repeats this.
      if (group === undefined && versions() === before) return taken;
      await snapshots.release(taken);
    }
  };
  return { ...snapshots, take };
}

function blockedBy(ports: AdminPorts, { name, blocks }: HeldKeyspace): BlockedKeys | undefined {
  const entry = isSavedGroup(name) ? undefined : ports.directory().keyspaces.get(name);
  const kind = entry?.settings.builtIn?.kind;
  return blocks === undefined || NEVER_BLOCKED.includes(kind) ? undefined : keysOf(blocks);
}

function keysOf(scope: string | undefined): BlockedKeys {
  if (scope === undefined) return EVERY_KEY;
  const prefix = decodeValue(Buffer.from(scope, "base64")) as KeyPrefix | undefined;
  return prefix === undefined ? EVERY_KEY : { ...boundsOfPrefix(prefix), prefix };
}

function covers(outer: KeyBounds, inner: KeyBounds): boolean {
  return outer.lower <= inner.lower && inner.upper <= outer.upper;
}

function overlaps(a: KeyBounds, b: KeyBounds): boolean {
  return a.lower < b.upper && b.lower < a.upper;
}

/** A leader of 0.5.0 would go on taking writes. One that is down can be told only by its version. */
async function checkMembers(ports: AdminPorts): Promise<void> {
  const outdated = await ports.spreadHolds();
  const nodes = ports.fleet().nodes.values();
  const member = nodes.find((it) => outdated.includes(it.id) || isOutdated(it));
  if (member === undefined) return;
  const message = `${member.name} runs raft-kv 0.5.0, which can neither block the keys that a restore overwrites nor take saved hook calls. Finish the upgrade first`;
  throw new RaftKVError("UPGRADE_REQUIRED", message, { node: member.name });
}

function isOutdated({ version }: { readonly version: string }): boolean {
  return version === "0.5.0";
}

function isKeyspace({ name }: Registration): boolean {
  return !isSavedGroup(name);
}

/** A member of 0.5.0 would take a group's hold for data, so restores that only add do without. */
function canBeHeld(ports: AdminPorts, keyspace: Registration): boolean {
  return isKeyspace(keyspace) || !ports.fleet().nodes.values().some(isOutdated);
}

/**
 * A change of a keyspace's claims also raises the version of its indexes. Shards log that
 * version, and a leader takes no writes while its directory replica has an older one.
 */
async function changeHolds(
  ports: AdminPorts,
  keyspaces: readonly HeldKeyspace[],
  change: (hold: RestoreHold | null, own: OwnClaim, name: string) => RestoreHold | null,
): Promise<void> {
  const count = keyspaces.filter(isKeyspace).length;
  // A cluster with only consensus groups has no directory.
  if (count > 0) await syncDirectory(ports);
  const changeOne = async (keyspace: HeldKeyspace): Promise<unknown> => {
    const { name, settings } = findRegistered(ports, keyspace, "restore");
    const own = claimOf(ports, keyspace, count);
    if (isSavedGroup(name)) return changeGroupHold(ports, keyspace, (it) => change(it, own, name));
    const hold = change(settings.hold ?? null, own, name);
    const command = { type: "setKeyspaceOptions", name, options: { hold } } as const;
    if (hold === (settings.hold ?? null)) return;
    if (!(hold?.claims ?? settings.hold?.claims)) return ports.directoryCommand(command);
    const { version, indexes } = indexesOf({ settings });
    const options = { hold, indexes: { version: version + 1, indexes } };
    // Each conflict means that another change has succeeded.
    return ports
      .directoryCommand({ ...command, options, ifIndexVersion: version })
      .catch((error) =>
        error.code === "INDEX_CONFLICT" ? changeOne(keyspace) : Promise.reject(error),
      );
  };
  const held = keyspaces.filter((it) => canBeHeld(ports, it));
  if (held.length > 0) await changeEach(ports, held, changeOne);
}

/** Waits until each shard has logged the hold's version, and has finished its earlier writes. */
async function drain(
  ports: AdminPorts,
  keyspace: Registration,
  signal: AbortSignal | undefined,
): Promise<void> {
  const entry = () => findRegistered(ports, keyspace, "restore");
  const { version } = indexesOf(entry());
  const drainShard = async (from: number) => {
    const { group = 0 } = routedShards(entry()).find(({ end }) => from < end) ?? {};
    const logged = await ports.shardRead(group, { type: "indexed", from, index: 0 });
    if (logged.type !== "indexed" || (logged.version ?? 0) < version) return from;
    // A bulk operation runs once no key is locked, and no command or put is in flight.
    const nothing = shardCommand.place(new Uint8Array(), true);
    const { start, end } = (await ports.shardCommand(group, nothing)) as PlacedReply;
    return start <= from ? Math.max(from, Math.min(end, logged.end)) : from;
  };
  const deadline = new Deadline(BACKUP_OWNER_WAIT_MS);
  for (let from = 0; from < HASH_END;) {
    signal?.throwIfAborted();
    ports.checkFollows();
    // A shard that has given the hash away refuses the read.
    const draining = drainShard(from).catch((error) =>
      isTransient(error) || ["INTERNAL", "NO_SUCH_SHARD"].includes(error.code)
        ? from
        : Promise.reject(error),
    );
    const end = await within(draining, undefined, signal);
    if (end === ENDED) continue;
    if (end > from) deadline.renew();
    else if (deadline.isOver())
      throw callError("NO_LEADER", "not applied", { keyspace: keyspace.name });
    else await pause(BACKUP_OWNER_POLL_MS);
    from = end;
  }
}
