/** The `backup` option: where and how often the cluster writes restore points. */
import { resolve } from "node:path";
import { parseLocation } from "../../base/backup-location.ts";
import { type Environment, readVariable } from "../../base/environment.ts";
import { messageOf } from "../../base/errors.ts";
import {
  checkNames,
  invalidOption,
  invalidSecret,
  isRecord,
  optionError,
} from "../../base/validation.ts";

/** Options of continuous restore points. A duration is milliseconds, or text such as "5m" or "7d". */
export interface RestorePointOptions {
  /** `s3://bucket/prefix`, or a directory that all members share. `RAFT_KV_BACKUP_TO` */
  readonly to?: string | undefined;
  /** The time between points, at least a second. Default "1m". `RAFT_KV_BACKUP_EVERY` */
  readonly every?: number | string | undefined;
  /** How long points are kept. The newest one always is. Default "3d". `RAFT_KV_BACKUP_KEEP` */
  readonly keep?: number | string | undefined;
}

/** The validated option. Times are milliseconds. */
export interface RestorePointSettings {
  readonly to: string;
  readonly every: number;
  readonly keep: number;
}

const UNIT_MS = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 } as const;
/** A capital M could mean months. */
const DURATION =
  /^\s*(\d+(?:\.\d+)?)\s*(s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?|w|weeks?)\s*$/;
const EVERY_MS_DEFAULT: number = UNIT_MS.m;
/** A mistake made on Friday can be undone on Monday. */
const KEEP_MS_DEFAULT: number = 3 * UNIT_MS.d;

/**
 * Resolves the option, falling back to the environment for each part. Returns `undefined` if no
 * points are wanted. @throws `INVALID_OPTION`
 */
export function resolveBackup(
  option: unknown,
  environment: Environment,
): RestorePointSettings | undefined {
  if (option === null) return undefined;
  const given = option === undefined ? {} : option;
  if (!isRecord(given)) {
    throw invalidSecret("backup", given, 'an object such as { to: "s3://bucket/prefix" }, or null');
  }
  checkNames("part of backup", given, ["to", "every", "keep"]);
  const take = (part: keyof RestorePointOptions): [name: string, value: unknown] => {
    const variable = `RAFT_KV_BACKUP_${part.toUpperCase()}`;
    const text = given[part] === undefined ? readVariable(environment, variable) : undefined;
    return text === undefined ? [`backup.${part}`, given[part]] : [variable, text];
  };
  const [to, every, keep] = [take("to"), take("every"), take("keep")];
  if (option === undefined && [to, every, keep].every(([, value]) => value === undefined)) {
    return undefined;
  }
  const everyMs = duration(...every, UNIT_MS.s, "a second") ?? EVERY_MS_DEFAULT;
  const keepMs = duration(...keep, everyMs, "the time between points");
  return Object.freeze({
    to: destination(...to),
    every: everyMs,
    keep: keepMs ?? Math.max(KEEP_MS_DEFAULT, everyMs),
  });
}

function destination(name: string, value: unknown): string {
  const allowed = '"s3://bucket/prefix" or the path of a directory';
  if (value === undefined) throw invalidOption(`${name} (RAFT_KV_BACKUP_TO)`, value, allowed);
  // A shell expands the tilde, but not in a file of variables or after `--backup-to=`.
  if (typeof value === "string" && /^~($|[/\\])/.test(value))
    throw invalidOption(name, value, "a full path, since only a shell expands ~");
  if (typeof value !== "string" || value.trim() === "" || value.includes("\0")) {
    throw invalidSecret(name, value, allowed);
  }
  try {
    const location = parseLocation(value);
    // Absolute, so that a later `process.chdir` does not affect it.
    return location.kind === "s3" ? location.url : resolve(location.path);
  } catch (error) {
    throw optionError(`${name} cannot be used: ${messageOf(error)}.`);
  }
}

/** Parses milliseconds, or text such as "7d". @throws `INVALID_OPTION` */
export function duration(
  name: string,
  value: unknown,
  leastMs: number,
  least: string,
): number | undefined {
  if (value === undefined) return undefined;
  const [, amount, unit] = (typeof value === "string" && DURATION.exec(value)) || [];
  const ms =
    unit === undefined
      ? value
      : Math.round(Number(amount) * UNIT_MS[unit[0] as keyof typeof UNIT_MS]);
  if (Number.isSafeInteger(ms) && (ms as number) >= leastMs) return ms as number;
  const form =
    typeof value === "string" ? "a duration with its unit" : "milliseconds or a duration";
  throw invalidOption(
    name,
    value,
    `${form}, such as "30s", "5m", "12h" or "7d", of at least ${least}`,
  );
}
