/** What the options of a restore mean for each built-in part (docs/reference/restore.md). */

import { refusal } from "../common.ts";
import type { RestoreOptions } from "../types.ts";

/** How a part differs from plain data. */
interface PartRule {
  /**
   * - `never`: it only describes running processes, which a saved state would rob or impersonate.
   * - `on request`: only by name or with `exact`.
   */
  readonly isRestored?: "never" | "on request";
  /** The options that replace its keys. Without them, it is restored as if none were set. */
  readonly overwrittenBy?: "exact" | "nothing";
  /** Why, for the plan. */
  readonly reason?: string;
  /** Why it cannot be copied. */
  readonly noCopy?: string;
}

const CACHE: PartRule = {
  isRestored: "on request",
  reason: "a cache would get back invalidated entries",
};

/** By the kinds of their modules. */
const PARTS: Readonly<Record<string, PartRule>> = {
  locks: { isRestored: "never", reason: "locks stay with their holders" },
  messages: { isRestored: "never", reason: "messages would be delivered again" },
  presence: {
    isRestored: "never",
    reason: "presence describes the processes that are connected now",
    noCopy: "its rooms depend on alarms, which a copy lacks",
  },
  "a cache": CACHE,
  "the cache of Next.js": CACHE,
  // Its jobs share keys, so the saved ones cannot be written without deleting the newer ones.
  "a queue": { overwrittenBy: "exact" },
  // A stream's head and segments must be from the same moment.
  streams: { overwrittenBy: "exact" },
  schedules: {
    overwrittenBy: "nothing",
    reason: "schedules that are in use keep their timing and their runs",
    noCopy: "the copy's schedules would be due a second time",
  },
  sessions: { reason: "restored sessions are valid again, even after a logout" },
};

/** What a restore does with a selected keyspace. */
export interface Treatment {
  /** The options that apply to it, or `null` if it is left alone. */
  readonly options: RestoreOptions | null;
  readonly reason: string | undefined;
}

/** Applies the rule of a keyspace's part, if it has one. @throws `INVALID_ARGUMENT` */
export function treatmentOf(
  name: string,
  kind: string | undefined,
  options: RestoreOptions,
): Treatment {
  if (kind === undefined) return { options, reason: undefined };
  const { keyspaces, overwrite, exact, prefix, as } = options;
  const { isRestored, overwrittenBy, reason, noCopy } = PARTS[kind] ?? {};
  const cannotBe = (what: string) =>
    refusal(`keyspace ${name} holds the part ${kind}, which cannot be ${what}`, name);
  if (prefix !== undefined && kind !== "store")
    throw cannotBe("restored by prefix: its keys are internal. Restore all of it, or leave it out");
  if (as !== undefined && noCopy !== undefined)
    throw cannotBe(`copied: ${noCopy}. Restore it into another cluster`);
  const isNamed = keyspaces !== undefined || as !== undefined;
  if (isRestored === "never" && as === undefined) {
    if (isNamed && overwrite) throw cannotBe(`overwritten: ${reason}. Select the other keyspaces`);
    return { options: null, reason };
  }
  if (isRestored === "on request" && !isNamed && !exact) return { options: null, reason };
  const onlyAdds = overwrittenBy === "nothing" || (overwrittenBy === "exact" && !exact);
  return {
    options: onlyAdds ? { ...options, overwrite: false, exact: false } : options,
    reason: isRestored === undefined && as === undefined ? reason : undefined,
  };
}
