/** Computes and validates expiry times (TTL). */
import { describeValue } from "./describe.ts";

/** A keyspace's default TTL. A command can override it through `context.endsAt`. */
export interface Expiry {
  /** The TTL in milliseconds, as an integer. */
  readonly after: number;
  /**
   * When the TTL starts: at the key's creation, at its last command, or at its last use (command or
   * query). Default `"command"`.
   */
  readonly since?: "creation" | "command" | "use";
}

/** The last time that a `Date` can have, in milliseconds since 1970. */
const TIME_MS_MAX = 8.64e15;
/** The year 2000. A smaller number is probably a duration passed by mistake. */
const TIME_MS_MIN = 946_684_800_000;

/** The offset that marks an alarm time in the engine's expiry field. Expiry times stay below it. */
export const ALARM: number = 2 ** 52;

/** A query renews the TTL by this factor, so that subsequent queries need not write. */
const RENEWAL_FACTOR = 1.1;

/** The expiry time after a command that does not assign one; 0 means never. */
export function expiryAfterCommand(
  expiry: Expiry | null,
  exists: boolean,
  expiresAt: number,
  now: number,
): number {
  if (expiry === null) return exists ? expiresAt : 0;
  if (!exists) return now + expiry.after;
  // Preserve a TTL that a command has cleared or extended.
  if (expiresAt === 0 || expiry.since === "creation") return expiresAt;
  return Math.max(expiresAt, now + expiry.after);
}

/** The expiry time after a query. */
export function expiryAfterQuery(expiry: Expiry | null, expiresAt: number, now: number): number {
  if (expiry?.since !== "use" || expiresAt === 0 || now + expiry.after <= expiresAt)
    return expiresAt;
  return now + Math.ceil(expiry.after * RENEWAL_FACTOR);
}

/** Returns the validation error for a value of `context.endsAt`, or `null`. */
export function validateExpiryTime(endsAt: unknown): string | null {
  const fault = validateTimestamp(endsAt);
  return fault && `context.endsAt ${fault}; assign undefined to clear the TTL`;
}

/** Returns the validation error for a timestamp, or `null`. */
export function validateTimestamp(time: unknown): string | null {
  if (typeof time === "number" && time >= TIME_MS_MIN && time <= TIME_MS_MAX) return null;
  const found = typeof time === "number" ? `${time}` : describeValue(time);
  return `must be a time in milliseconds since 1970, such as context.now + 60_000, not ${found}`;
}
