/**
 * Waits for shards after a keyspace is opened or changed. In each function, `current` returns the
 * keyspace's latest entry, or throws if it was removed.
 */

import { encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { pollDelayMs } from "../../base/flow/backoff.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import { GROUP_WAIT_MS_MAX } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { callError, conversionError, OWN_CALL } from "../../calls/call.ts";
import { ReadAttempts } from "../../calls/read/remote-reads.ts";
import {
  type DirectoryShard,
  type DirectoryState,
  isLegacyShard,
  type KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import { isBeyondRepair } from "../../cluster/groups/availability.ts";
import { isLost } from "../../cluster/placement/lost-nodes.ts";
import { groupById, isDrainedWithoutSuccessor } from "../../cluster/placement/state.ts";
import { newShardShortage } from "../../cluster/placement/voter-needs.ts";
import { shardRead } from "../../shard/protocol/requests.ts";
import type { Core } from "../core/core.ts";
import { keyspaceModule } from "./local-keyspaces.ts";

const POLL_MS = 2;
/** Timeout for each additional shard while a new keyspace grows to `minShards`. */
const NEXT_SHARD_WAIT_MS = 5_000;

/**
 * Waits until every shard has a responsive leader. The timeout restarts whenever an entry is
 * applied locally, since replaying a long log takes time. After the timeout, any serving shard is
 * enough: one lost shard must not stop applications from starting and serving the others.
 */
export async function waitUntilServing(
  core: Core,
  current: () => KeyspaceEntry,
  directory: () => DirectoryState,
): Promise<void> {
  const { reads, host } = core;
  const request = encodeValue(shardRead.status());
  const target = { keyspace: current().name };
  const since = performance.now();
  const deadline = new Deadline(GROUP_WAIT_MS_MAX);
  let appliedBefore = 0;
  const late = new ReadAttempts();
  const serving = new Set<number>();
  for (;;) {
    const entry = current();
    const asked = entry.shards.filter(({ group }) => !serving.has(group));
    const end = reads.clock.now() + GROUP_WAIT_MS_MAX - deadline.spent;
    const attempts = asked.map(async ({ group }) => {
      const answer = await reads.attempt(group, request, OWN_CALL, end, target, late);
      if (typeof answer === "object") serving.add(group);
    });
    await Promise.all(attempts);
    const unresponsive = asked.filter(({ group }) => !serving.has(group));
    if (entry.shards.length > 0 && unresponsive.length === 0)
      return waitUntilConverted(core, current, directory);
    if (unresponsive.length > 0 && unresponsive.every(({ group }) => isBeyondRepair(core, group))) {
      // Each of these shards has already caused a warning.
      if (unresponsive.length < entry.shards.length) return;
      throw callError("DATA_CORRUPTED", "not applied", target);
    }
    core.checkFollows();
    const applied = unresponsive.reduce(
      (sum, { group }) => sum + (host.replica(group)?.applied ?? 0),
      0,
    );
    if (applied !== appliedBefore) deadline.renew();
    appliedBefore = applied;
    const areLost =
      unresponsive.length > 0 &&
      unresponsive.every(({ group }) => isLost(groupById(core.fleet, group)));
    if (areLost || deadline.isOver()) {
      if (unresponsive.length < entry.shards.length)
        return core.emitWarning(shareable(leaderlessWarning(entry, unresponsive)));
      throw noLeaderError(core, entry);
    }
    // Poll less often with many shards, so as not to slow their startup.
    await pause(pollDelayMs(POLL_MS * unresponsive.length, since));
  }
}

/**
 * Waits for the conversion of legacy shards, so that the application's first calls do not time out.
 * The timeout restarts while a shard is copied for the first time. That copy ends or is aborted.
 */
async function waitUntilConverted(
  core: Core,
  current: () => KeyspaceEntry,
  directory: () => DirectoryState,
): Promise<void> {
  const since = performance.now();
  const deadline = new Deadline(GROUP_WAIT_MS_MAX);
  const isCopying = ({ lock, changedBy }: DirectoryShard) =>
    changedBy !== "attempt" && lock !== null && directory().workflows.get(lock)?.step === "copy";
  const isConverted = () => {
    const entry = current();
    const left = entry.shards.filter((shard) => isLegacyShard(entry, shard));
    if (left.length === 0) return true;
    core.checkFollows();
    if (left.some(isCopying)) deadline.renew();
    return false;
  };
  if (await repeatUntil(deadline, () => pollDelayMs(POLL_MS, since), isConverted)) return;
  core.emitWarning(shareable(conversionError({ keyspace: current().name })));
}

function noLeaderError({ fleet, nodeId }: Core, entry: KeyspaceEntry): RaftKVError {
  const { name: keyspace } = entry;
  const shortage = entry.shards.length === 0 ? newShardShortage(fleet, entry.settings) : undefined;
  if (shortage !== undefined) {
    const message = `keyspace ${keyspace} cannot start: ${shortage}`;
    return new RaftKVError("NO_LEADER", message, { keyspace, outcome: "not applied" });
  }
  if (!isDrainedWithoutSuccessor(fleet, nodeId, keyspaceModule(keyspace)))
    return callError("NO_LEADER", "not applied", { keyspace });
  const message = `this node is drained, and no other has the code of keyspace ${keyspace}: open it there, or undo the drain`;
  return new RaftKVError("NO_LEADER", message, { keyspace, outcome: "not applied" });
}

function leaderlessWarning(
  { name, shards }: KeyspaceEntry,
  unresponsive: DirectoryShard[],
): RaftKVError {
  const shard = unresponsive[0]?.name;
  const message =
    `keyspace ${name} is open, but ${unresponsive.length} of its ${shards.length} shards, such as ${shard}, have no leader: ` +
    "calls on their keys fail until a majority of their nodes is back. `npx raft-kv status` says which these are, " +
    "and whether they are lost";
  return new RaftKVError("NO_LEADER", message, { keyspace: name, shard });
}

/** Waits for `minShards` while splits make progress. The keyspace also works with fewer. */
export async function waitForMinShards(core: Core, current: () => KeyspaceEntry): Promise<void> {
  let count = 0;
  const deadline = new Deadline(NEXT_SHARD_WAIT_MS);
  await repeatUntil(deadline, POLL_MS, () => {
    core.checkFollows();
    const { shards, policy } = current();
    if (shards.length > count) deadline.renew();
    count = shards.length;
    return count >= policy.minShards;
  });
}

/**
 * Waits, while there is progress, for the moves that a keyspace's durability needs: from memory to disk,
 * and out of a shared group that does not sync. Until then, a crash could lose acknowledged writes.
 * @throws `TIMEOUT` if they stall
 */
export async function waitUntilDurable(
  core: Core,
  current: () => KeyspaceEntry,
  directory: () => DirectoryState,
): Promise<void> {
  const since = performance.now();
  let before = Number.POSITIVE_INFINITY;
  const deadline = new Deadline(GROUP_WAIT_MS_MAX);
  const isDurable = () => {
    const { name, shards, settings } = current();
    const coming = [...directory().workflows.values()].filter(({ keyspace }) => keyspace === name);
    const inMemory = [...shards, ...coming].filter((it) => "inMemory" in it && it.inMemory);
    const unsynced = (settings.durability === "fsync" ? shards : []).filter(({ group: id }) => {
      const group = groupById(core.fleet, id);
      return (
        group?.sharedGroup !== undefined &&
        (group.durability ?? core.settings.durability) !== "fsync"
      );
    });
    const left = inMemory.length + unsynced.length;
    if (left === 0 || settings.durability === "memory") return true;
    core.checkFollows();
    if (left < before) deadline.renew();
    before = left;
    return false;
  };
  if (await repeatUntil(deadline, () => pollDelayMs(POLL_MS, since), isDurable)) return;
  const { name: keyspace } = current();
  const message = `shards of keyspace ${keyspace} are still in memory, or in a group that does not sync: none of it is durable until they have moved. The move continues; repeat the call to wait for it`;
  throw new RaftKVError("TIMEOUT", message, { keyspace });
}
