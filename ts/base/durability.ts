/** Durability levels and their validation. */
import { invalidOption } from "./validation.ts";

/** When a write counts as stored on a node: on disk ("fsync") or in the page cache ("buffered"). */
export type Durability = "fsync" | "buffered";

/** Durability of a keyspace or group. "memory" writes nothing to disk. */
export type GroupDurability = Durability | "memory";

/** Whether these settings keep data in memory only. */
export function isInMemory({ durability }: { readonly durability?: GroupDurability }): boolean {
  return durability === "memory";
}

/** Validates the durability of a keyspace or group. @throws `INVALID_OPTION` */
export function checkGroupDurability(value: unknown): GroupDurability {
  if (value === "memory") return value;
  if (value === "fsync" || value === "buffered") return value;
  throw invalidOption("durability", value, '"fsync", "buffered" or "memory"');
}

/** Validates the durability of a node. @throws `INVALID_OPTION` */
export function checkDurability(value: unknown, name = "durability"): Durability {
  if (value === "fsync" || value === "buffered") return value;
  throw invalidOption(name, value, '"fsync" or "buffered"');
}
