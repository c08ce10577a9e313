/** What a group's replicas are made with, the same on every node, and its bytes. */
import { decodeValue, encodeValue } from "../codec/value.ts";
import type { FleetGroup } from "../fleet/group.ts";
import {
  type KeptShardSettings,
  keptShardMark,
  keptShardMarkLength,
} from "../native/kept-shards.ts";

/** A group as its replicas know it. */
export type HostedGroup = Pick<FleetGroup, "id" | "name" | "module" | "settings">;

/** The bytes that a group's replicas are created with. */
export function groupDescriptor({ name, module, settings }: Omit<HostedGroup, "id">): Uint8Array {
  const own = encodeValue({ name, module, settings });
  const { kept } = settings as { readonly kept?: KeptShardSettings };
  return kept === undefined ? own : Buffer.concat([keptShardMark(kept), own]);
}

/** The group that such bytes describe. */
export function describedGroup(id: number, descriptor: Uint8Array): HostedGroup {
  const own = descriptor.subarray(keptShardMarkLength(descriptor));
  const { name, module, settings } = decodeValue(own) as Omit<HostedGroup, "id">;
  return { id, name, module, settings };
}
