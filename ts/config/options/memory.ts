/** The `memory` option: the memory budget of a node's shards. */
import { totalmem } from "node:os";
import { cgroupPaths, readOrEmpty } from "../../base/cgroups.ts";
import { invalidOption } from "../../base/validation.ts";

const UNITS: Readonly<Record<string, number>> = {
  k: 1e3,
  m: 1e6,
  g: 1e9,
  t: 1e12,
  ki: 2 ** 10,
  mi: 2 ** 20,
  gi: 2 ** 30,
  ti: 2 ** 40,
};
const SIZE = /^\s*(\d+(?:\.\d+)?)\s*([kmgt]i?)?b?\s*$/i;
/** With less, shards would write to disk all the time. */
const BYTES_MIN: number = 16 * 2 ** 20;
const SHARE_BY_DEFAULT = 0.25;

/** Parses a byte count, or a size such as "512 MiB" or "512Mi". @throws `INVALID_OPTION` */
export function parseMemory(value: unknown, name: string): number {
  const [, amount, unit] = (typeof value === "string" && SIZE.exec(value)) || [];
  const factor = unit === undefined ? 1 : (UNITS[unit.toLowerCase()] as number);
  const bytes = amount === undefined ? value : Math.round(Number(amount) * factor);
  if (Number.isSafeInteger(bytes) && (bytes as number) >= BYTES_MIN) return bytes as number;
  throw invalidOption(name, value, 'bytes, or a size such as "512 MiB"; the minimum is 16 MiB');
}

/** A quarter of the machine's or container's memory. */
export function defaultMemory(): number {
  const allowed = process.constrainedMemory?.() || Number.POSITIVE_INFINITY;
  return Math.max(
    BYTES_MIN,
    Math.floor(Math.min(totalmem(), allowed, cgroupLimit()) * SHARE_BY_DEFAULT),
  );
}

/**
 * The lowest memory limit of this process's control group and its ancestors, in bytes, or infinity.
 * `process.constrainedMemory` misses limits on ancestors, such as a systemd slice.
 */
export function cgroupLimit(membership = "/proc/self/cgroup", mount = "/sys/fs/cgroup"): number {
  const files = [
    ...cgroupPaths("", membership).flatMap((path) => [
      `${mount}${path}/memory.max`,
      `${mount}${path}/memory.high`,
    ]),
    ...cgroupPaths("memory", membership).map(
      (path) => `${mount}/memory${path}/memory.limit_in_bytes`,
    ),
  ];
  return Math.min(...files.map((file) => Number(readOrEmpty(file))).filter((bytes) => bytes > 0));
}
