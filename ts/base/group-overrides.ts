/** Per-keyspace and per-group overrides of node options. */
import { checkGroupDurability, type GroupDurability } from "./durability.ts";
import { OPTION_TIME_MAX_MS } from "./limits.ts";
import { invalidOption } from "./validation.ts";

/** Node options that a keyspace or consensus group can override. */
export interface GroupOverrides {
  /**
   * When a write counts as stored on a node:
   * - `"fsync"`: once it is on disk.
   * - `"buffered"`: once the operating system has it.
   * - `"memory"`: nothing is written to disk, and data survives while a majority of replicas does.
   *
   * A keyspace can move between memory and disk online.
   */
  readonly durability?: GroupDurability;
  /** Milliseconds of leader silence before an election. At least the nodes' own setting. */
  readonly electionTimeout?: number;
}

type Unset<T> = { readonly [Name in keyof T]: T[Name] | undefined };

/** The names of the overridable options. */
export const OVERRIDE_NAMES: readonly (keyof GroupOverrides)[] = ["durability", "electionTimeout"];

/** Extracts the overrides that are set. */
export function pickOverrides({
  durability,
  electionTimeout,
}: Unset<GroupOverrides>): GroupOverrides {
  return {
    ...(durability !== undefined && { durability }),
    ...(electionTimeout !== undefined && { electionTimeout }),
  };
}

/** Validates the overrides. @throws `INVALID_OPTION` */
export function checkOverrides({ durability, electionTimeout }: GroupOverrides): void {
  if (durability !== undefined) checkGroupDurability(durability);
  if (electionTimeout === undefined) return;
  const isTime = Number.isInteger(electionTimeout) && electionTimeout >= 1;
  if (isTime && electionTimeout <= OPTION_TIME_MAX_MS) return;
  const allowed = `whole milliseconds from 1 to ${OPTION_TIME_MAX_MS}`;
  throw invalidOption("electionTimeout", electionTimeout, allowed);
}

/** Requires a group's election timeout to be at least the node's. @throws `INVALID_OPTION` */
export function checkElectionTimeout(
  node: { readonly electionTimeout: number },
  { electionTimeout }: GroupOverrides,
): void {
  if (electionTimeout === undefined || electionTimeout >= node.electionTimeout) return;
  const allowed = `no shorter than the nodes' own (${node.electionTimeout}), on which their leases depend: lower it on the nodes, and raise it for the groups that need more`;
  throw invalidOption("electionTimeout", electionTimeout, allowed);
}
