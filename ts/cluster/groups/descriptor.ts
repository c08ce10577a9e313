/** The group descriptor: the encoded configuration with which every replica is created. */
import { decodeValue, encodeValue } from "../../base/codec/value.ts";
import {
  encodeShardPrefix,
  type NativeShardSettings,
  SHARED_PREFIX,
  shardPrefixLength,
} from "../../replica/addon/shard-descriptor.ts";
import { type FleetGroup, isSharedGroup } from "../placement/group.ts";

/** The identity and configuration of a group. */
export type HostedGroup = Pick<FleetGroup, "id" | "name" | "module" | "settings">;

/** Encodes a group's descriptor. */
export function encodeGroupDescriptor({
  name,
  module,
  settings,
}: Omit<HostedGroup, "id">): Uint8Array {
  const own = encodeValue({ name, module, settings });
  if (isSharedGroup({ settings })) return Buffer.concat([SHARED_PREFIX, own]);
  const { kept } = settings as { readonly kept?: NativeShardSettings };
  return kept === undefined ? own : Buffer.concat([encodeShardPrefix(kept), own]);
}

/** Decodes a group's descriptor. */
export function decodeGroupDescriptor(id: number, descriptor: Uint8Array): HostedGroup {
  const own = descriptor.subarray(shardPrefixLength(descriptor));
  const { name, module, settings } = decodeValue(own) as Omit<HostedGroup, "id">;
  return { id, name, module, settings };
}
