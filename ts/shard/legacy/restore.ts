/** Replays a restore in a legacy shard's log. */
import type { EntryImage } from "../protocol/entry-codec.ts";
import { MALFORMED_ENTRY, type PlaceCommand, planRestore } from "../protocol/restore.ts";
import type { ShardState } from "./state.ts";
import { rejected, type TransferReply } from "./transfer.ts";

const TTL_UNSUPPORTED = "a legacy shard has no TTLs or alarms";

/** Applies a `place` command. */
export function place(state: ShardState, { entries, overwrite }: PlaceCommand): TransferReply {
  // Every replica runs this, so honoring `keepExisting` would diverge from 0.1.0.
  const plan = planRestore({ entries, overwrite }, state, 0, (image) => find(state, image));
  if (plan === null) return rejected(state, MALFORMED_ENTRY);
  const hasTtlOrAlarms = ({ ends, alarms }: EntryImage) => ends !== 0 || alarms !== null;
  if (plan.taken.some(hasTtlOrAlarms)) return rejected(state, TTL_UNSUPPORTED);
  for (const image of plan.taken) put(state, image);
  return plan.reply;
}

function put(state: ShardState, image: EntryImage): void {
  const { value, size } = image;
  const present = find(state, image);
  if (present === undefined) {
    state.create({ ...image, fingerprint: image.fingerprint | 0 }, value, size);
  } else {
    state.beforeChange(present);
    state.update(present, value, size);
  }
}

function find(state: ShardState, { hash, fingerprint, identity }: EntryImage) {
  return state.table.find(hash, fingerprint | 0, identity);
}
