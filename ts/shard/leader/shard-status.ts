/** Converts the engine's shard status to the forms that the runtime uses. */
import type { NativeShardInfo } from "../../replica/addon/engine-types.ts";
import type { Ownership } from "../protocol/ownership.ts";
import type { StatusImage, StatusName } from "../protocol/status.ts";

/** The status while the group is opening. */
export const UNINITIALIZED_INFO: NativeShardInfo = {
  status: "uninitialised",
  start: 0,
  end: 0,
  keys: 0,
  size: 0,
  bytes: 0,
  transfer: 0,
  movingStart: 0,
  movingEnd: 0,
  peer: 0,
  since: 0,
  changes: 0,
  applied: 0,
  time: 0,
  indexedBelow: 0,
  indexVersion: 0,
  declaredIndexes: [],
  ids: 0,
  idBytes: 0,
  receivedIdBytes: 0,
  idClock: 0,
  needsIdClock: false,
};

/** The status name that applications see. */
export function statusOf({ status }: NativeShardInfo): StatusName {
  return status === "handed over" ? "handedOver" : status;
}

/** The shard's owned and moving hash ranges. */
export function ownershipOf(info: NativeShardInfo): Ownership {
  const { start, end, movingStart, movingEnd, peer } = info;
  const type = statusOf(info);
  return { start, end, status: { type, start: movingStart, end: movingEnd, to: peer } };
}

/** The status as plain data. */
export function statusImageOf(info: NativeShardInfo): StatusImage {
  const { transfer, movingStart: start, movingEnd: end, peer, since } = info;
  const type = statusOf(info);
  return transfer === 0 ? { type, peer } : { type, transfer, start, end, peer, since };
}
