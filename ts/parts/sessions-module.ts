/** The module of the sessions. */
import type { ValuePerKey } from "../node/core-api.ts";
import { unknownRequest } from "./unknown-request.ts";

/** Options of one session. */
export interface SessionOptions {
  /** The session's TTL in milliseconds, which also applies to later updates. */
  readonly lifetime?: number | undefined;
  /** A TTL in milliseconds for this call only, such as the time left on an imported session. */
  readonly left?: number | undefined;
}

interface Session {
  readonly lifetime: number;
  /** A `Map`, so that a command on a large session writes only the fields it touches. */
  readonly fields: Map<string, unknown>;
}

export type Change =
  | ({ readonly type: "create" | "update"; readonly fields: object } & SessionOptions)
  | { readonly type: "destroy"; readonly mark: number };

const DESTROYED = "destroyed";

export const sessionsModule: ValuePerKey<
  Session | typeof DESTROYED,
  string,
  Change,
  boolean,
  null,
  object | undefined
> = {
  kind: "sessions",
  builtInVersion: 1,
  readsLocally: true,
  copies: false,
  command(before, _size, _id, change, context) {
    if (change.type !== "update" && change.type !== "create" && change.type !== "destroy") {
      throw unknownRequest("command");
    }
    // A second logout does not extend the tombstone.
    if (before === DESTROYED) return [false, 1, before, 1];
    if (change.type === "destroy") {
      // Write a tombstone even without a session, whose creation may still be in flight.
      context.endsAt = context.now + change.mark;
      return [before !== undefined, 1, DESTROYED, 1];
    }
    context.unchanged = true;
    if ((before === undefined) !== (change.type === "create")) return [false, 1, before, 1];
    const fields = before?.fields ?? new Map<string, unknown>();
    for (const name of Object.keys(change.fields)) {
      const value = (change.fields as Record<string, unknown>)[name];
      if (Object.is(value, fields.get(name))) continue;
      context.unchanged = false;
      if (value === undefined) fields.delete(name);
      else fields.set(name, value);
    }
    const lifetime = change.lifetime ?? before?.lifetime ?? 0;
    context.endsAt = context.now + (change.left ?? lifetime);
    return [true, 1, lifetime === before?.lifetime ? before : { lifetime, fields }, 1];
  },
  query: (session) => [session === DESTROYED ? undefined : objectOf(session.fields), 1],
};

/** Equivalent to `Object.fromEntries`, but several times faster. */
function objectOf(fields: Map<string, unknown>): object {
  if (fields.has("__proto__")) return Object.fromEntries(fields);
  const object: Record<string, unknown> = {};
  try {
    for (const [name, value] of fields) object[name] = value;
    return object;
  } catch {
    // Inherited names cannot be assigned if the application has frozen `Object.prototype`.
    return Object.fromEntries(fields);
  }
}
