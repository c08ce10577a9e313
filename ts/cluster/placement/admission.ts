/** Validates join requests, so that malformed data never enters the replicated fleet state. */
import {
  ADDRESS_LENGTH_MAX,
  GROUP_NAME_LENGTH_MAX,
  MODULE_NAME_LENGTH_MAX,
  ZONE_NAME_LENGTH_MAX,
} from "../../base/limits.ts";
import type { JoiningNode } from "./commands.ts";
import { BASE_LEVEL_FLAGS } from "./feature-level.ts";

/** Characters of a node's version. */
const VERSION_LENGTH_MAX = 100;
/** Bound modules that a node can declare when it joins. */
const MODULES_PER_NODE_MAX = 100_000;

/** The caller's identity, taken from its connection. */
export interface Applicant {
  readonly node: number;
  readonly incarnation: number;
}

/** Returns the problem with a joining node's description, or `null` if it is valid. */
export function validateJoinRequest(description: unknown, from: Applicant): string | null {
  if (typeof description !== "object" || description === null) return "its description is missing";
  const { id, name, zone, address, version, incarnation, modules } = description as Partial<
    Record<keyof JoiningNode, unknown>
  >;
  if (id !== from.node || incarnation !== from.incarnation)
    return "its identity does not match its connection";
  if (!isBoundedString(name, GROUP_NAME_LENGTH_MAX)) return "its name is invalid";
  if (!isBoundedString(zone, ZONE_NAME_LENGTH_MAX)) return "its zone is invalid";
  if (!isBoundedString(version, VERSION_LENGTH_MAX)) return "its version is invalid";
  if (!isBoundedString(address, ADDRESS_LENGTH_MAX)) return "its address is invalid";
  if (!Array.isArray(modules) || modules.length > MODULES_PER_NODE_MAX)
    return "its module list is invalid";
  return modules.every((module) => isBoundedString(module, MODULE_NAME_LENGTH_MAX))
    ? null
    : "one of its module names is invalid";
}

/** Copies only the known fields of a description. */
export function sanitizeJoiningNode(description: JoiningNode): JoiningNode {
  const { id, name, zone, address, version, incarnation, modules } = description;
  const { host, inMemory, featureLevel = 0, probationPeriod = 0 } = description;
  return {
    id,
    name,
    zone,
    address,
    version,
    incarnation,
    modules,
    ...BASE_LEVEL_FLAGS,
    ...(isBoundedString(host, ADDRESS_LENGTH_MAX) && { host }),
    ...(inMemory === true && { inMemory }),
    ...(Number.isSafeInteger(featureLevel) && featureLevel > 0 && { featureLevel }),
    ...(Number.isSafeInteger(probationPeriod) && probationPeriod > 0 && { probationPeriod }),
  };
}

/** Whether a value is a non-empty string of at most `lengthMax` characters. */
export function isBoundedString(value: unknown, lengthMax: number): value is string {
  return typeof value === "string" && value.length > 0 && value.length <= lengthMax;
}
