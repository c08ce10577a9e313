/**
 * Decides which backup entries a `place` command restores into a shard.
 *
 * Ownership is checked when the command is applied; the caller resends the other entries to their
 * current owners. The command is atomic and idempotent: identical keys are skipped.
 */

import { copyValue, Reader, Writer, writeComparableValue } from "../../base/codec/index.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import { alarmTimes } from "../module/alarms.ts";
import { commandFailed, isAmount } from "../module/command.ts";
import { describeThrown } from "../module/describe.ts";
import type { ValuePerKey } from "../module/module.ts";
import type { TermConverter } from "../module/term-converter.ts";
import type { ShardEntry } from "./entry.ts";
import { type EntryImage, HOOK_CALL_SIZE, readEntry } from "./entry-codec.ts";
import type { PlacedReply, ShardCommand } from "./requests.ts";
import type { HashRange } from "./status.ts";

/** Restores backup entries into a shard. */
export type PlaceCommand = Extract<ShardCommand, { type: "place" }>;

/** A reply that covers no hashes, so all entries are sent again. */
export const NOTHING_PLACED: PlacedReply = {
  type: "placed",
  start: 0,
  end: 0,
  placed: 0,
  equal: 0,
  differing: 0,
  example: null,
};

/** The refusal message for malformed entries. */
export const MALFORMED_ENTRY = "a backup entry is malformed";

type CurrentEntry = Pick<ShardEntry, "value" | "size"> &
  Partial<Pick<EntryImage, "ends" | "alarms">>;

/**
 * Selects the entries to write and builds the reply. Skips entries that are outside the range or
 * expired at `now`. An expired one is still written if it has an alarm to fire first, as it would
 * after downtime, but it replaces no key unless the rule is `exact`. A taken entry without a value
 * deletes its key. Returns `null` if an entry is malformed. Hook calls come in commands of
 * their own, which are not idempotent.
 */
export function planRestore(
  { entries, overwrite, keepExisting, exact }: Omit<PlaceCommand, "type">,
  { start, end }: HashRange,
  now: number,
  find: (image: EntryImage) => CurrentEntry | undefined,
  module?: ValuePerKey,
  converter?: TermConverter | null,
): {
  readonly taken: readonly EntryImage[];
  readonly calls: readonly EntryImage[];
  readonly reply: PlacedReply;
} | null {
  const calls: EntryImage[] = [];
  const taken: EntryImage[] = [];
  const leases: EntryImage[] = [];
  let equal = 0;
  let differing = 0;
  let deleted = 0;
  let example: unknown = null;
  const reader = new Reader(entries);
  while (reader.at < entries.length) {
    const image = readEntry(reader);
    if (!isEntry(image)) return null;
    if (image.hash < start || image.hash >= end) continue;
    if (image.size === HOOK_CALL_SIZE) {
      calls.push(image);
      continue;
    }
    const isReplaced = exact || (overwrite && !isExpired(image, now));
    const lease = isReplaced ? survivingLease(module, image, find) : undefined;
    if (lease !== undefined) {
      leases.push(lease);
      continue;
    }
    if (isGone(image, now)) {
      if (exact && find(image)?.value !== undefined) {
        taken.push({ ...image, value: undefined, size: 0, ends: 0, alarms: null });
        deleted++;
      }
      continue;
    }
    const present = find(image);
    if (isExpired(image, now) && present?.value !== undefined && !exact) continue;
    const value = converter?.convert(image.value) ?? image.value;
    const converted = value === image.value ? null : { ...image, value };
    if (present?.value !== undefined) {
      const winner =
        isSame(present, image) || (converted !== null && isSame(present, converted))
          ? "current"
          : !overwrite && !keepExisting && resolveConflict(module, present, image);
      if (winner === "current") {
        equal++;
        continue;
      }
      if (winner !== "saved" && differing++ === 0) example = image.key;
      if (keepExisting) continue;
    }
    taken.push(converted ?? image);
  }
  if (differing > 0 && !overwrite && !keepExisting) taken.length = 0;
  const counts = { placed: taken.length - deleted, equal, ...(exact && { deleted }) };
  const conflicts = keepExisting ? { differing: 0, kept: differing } : { differing };
  const reply = { type: "placed", start, end, ...counts, ...conflicts, example } as const;
  return { taken: [...taken, ...leases], calls, reply };
}

/** A backup's values are not checked, because they must return whatever the running code is. */
export function importRefusal(
  keyspace: string,
  module: ValuePerKey,
  key: unknown,
  value: unknown,
): Refusal | null {
  try {
    module.checkImported?.(value);
    return null;
  } catch (thrown) {
    return commandFailed(keyspace, key, describeThrown(thrown), thrown);
  }
}

/** The entry that leaves a key to the process that has leased it, if any has. */
function survivingLease(
  module: ValuePerKey | undefined,
  image: EntryImage,
  find: (image: EntryImage) => CurrentEntry | undefined,
): EntryImage | undefined {
  const present = module?.leases && find(image);
  if (present?.value === undefined) return undefined;
  const value = module?.leases?.afterRestore(present.value);
  if (value === undefined) return undefined;
  return { ...image, value, size: present.size, ends: present.ends ?? 0, alarms: null };
}

/** Whether an entry's TTL has run out. */
export function isExpired({ ends }: EntryImage, now: number): boolean {
  return ends !== 0 && ends <= now;
}

/** Whether an entry has expired, and has no alarm that must fire first. */
export function isGone(image: EntryImage, now: number): boolean {
  return isExpired(image, now) && !(image.alarms !== null && image.alarms[0].at < image.ends);
}

function resolveConflict(
  module: ValuePerKey | undefined,
  present: CurrentEntry,
  image: EntryImage,
): "current" | "saved" | undefined {
  try {
    return module?.resolveRestoreConflict?.(
      copyValue(present.value),
      copyValue(image.value),
      image.key,
    );
  } catch {
    // The conflict stands, and is reported with its key.
    return undefined;
  }
}

/** Compares size, expiry time, alarms and the value's canonical encoding. */
function isSame(present: CurrentEntry, image: EntryImage): boolean {
  if (present.value === undefined || present.size !== image.size) return false;
  if ((present.ends ?? 0) !== image.ends) return false;
  const timesOf = ({ alarms = null }: Partial<EntryImage>) => JSON.stringify(alarmTimes(alarms));
  if (timesOf(present) !== timesOf(image)) return false;
  return comparable(present.value).equals(comparable(image.value));
}

function comparable(value: unknown): Buffer {
  const writer = new Writer();
  writeComparableValue(writer, value);
  return writer.text.subarray(0, writer.length);
}

function isEntry({ hash, fingerprint, size, value }: EntryImage): boolean {
  const isWhole = Number.isInteger(hash) && Number.isInteger(fingerprint);
  if (size === HOOK_CALL_SIZE) return isWhole && value instanceof Uint8Array && value.length > 0;
  return isWhole && isAmount(size) && value !== undefined;
}
