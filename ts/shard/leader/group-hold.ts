/**
 * The stored form of a restore's hold on a consensus group. A group has no entry in the directory,
 * so the hold is a second key beside its state, where every later leader finds it.
 */
import { keyIdentity, Writer, writeKey } from "../../base/codec/index.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import { readCommitted } from "../cache/committed.ts";
import { writeBackupEntry } from "../protocol/entry-codec.ts";

/** The key exists only while the group is held. */
export const GROUP_HOLD_KEY = "raft-kv.restore-hold";

const keyWriter = new Writer();
writeKey(keyWriter, GROUP_HOLD_KEY);
/** The key as the engine takes it. */
export const ENCODED_GROUP_HOLD_KEY: Uint8Array = keyWriter.copy();

/** The hold in the local replica's committed state. */
export function readGroupHold(
  engine: Parameters<typeof readCommitted>[0],
  group: number,
): RestoreHold | null {
  return (readCommitted(engine, group, ENCODED_GROUP_HOLD_KEY).value ?? null) as RestoreHold | null;
}

/** The entry that stores a hold under the rule `exact`. For `null` it has expired, and so deletes. */
export function groupHoldEntry(hold: RestoreHold | null): Uint8Array {
  const writer = new Writer();
  const key = { key: GROUP_HOLD_KEY, identity: keyIdentity(GROUP_HOLD_KEY), hash: 0 };
  const rest = { fingerprint: 0, version: 0, size: 0, alarms: null };
  writeBackupEntry(writer, { ...key, ...rest, value: hold, ends: hold === null ? 1 : 0 });
  return writer.copy();
}
