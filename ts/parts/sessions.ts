/** User sessions. */

import { randomBytes } from "node:crypto";
import {
  checkArguments,
  checkDuration,
  checkOptions,
  checkString,
  invalidOption,
  isPlainObject,
  rejectOnThrow,
} from "../base/validation.ts";
import { guardArguments, throws } from "../calls/argument-guards.ts";
import { type Keyspace, RaftKVError } from "../node/core-api.ts";
import { type LocalReadsOptions, openPart } from "./part.ts";
import { type Change, type SessionOptions, sessionsModule } from "./sessions-module.ts";
import { walk } from "./walk.ts";

export type { SessionOptions };

/** Options of {@link openSessions}. */
export interface SessionsOptions extends LocalReadsOptions {
  /** The TTL in milliseconds, restarted by `create`, `update` and `touch`. */
  readonly lifetime: number;
  /**
   * Milliseconds for which a destroyed session's id cannot be reused. It should exceed the duration
   * of any request. Default: one hour.
   */
  readonly mark?: number | undefined;
}

/** A partial update of a session. `undefined` removes a field. */
export type SessionChanges<Fields extends object> = {
  readonly [Name in keyof Fields]?: Fields[Name] | undefined;
};

type SessionsKeyspace = Keyspace<string, Change, boolean, null, object | undefined>;

const TOUCH: Change = Object.freeze({
  type: "update",
  fields: Object.freeze({}),
  lifetime: undefined,
});
const TOMBSTONE_MS = 3_600_000;
/** The same length as express-session's ids, which is enough to be unguessable. */
const ID_BYTES = 24;

/**
 * Sessions with a sliding TTL, whose fields concurrent requests can update independently. Created
 * by {@link openSessions}.
 *
 * A late request cannot revive a destroyed session: updates never create one, and a tombstone
 * temporarily blocks the id.
 */
export class Sessions<Fields extends object = Record<string, unknown>> {
  private readonly keyspace: SessionsKeyspace;
  private readonly lifetime: number;
  private readonly mark: number;

  /** @internal Created by `openSessions`. */
  constructor(keyspace: SessionsKeyspace, lifetime: number, mark: number) {
    this.keyspace = keyspace;
    this.lifetime = lifetime;
    this.mark = mark;
  }

  /**
   * Creates a session with a random, unguessable id.
   *
   * @param fields - The initial fields, as a plain object.
   * @param options - The session's TTL.
   * @returns The session id.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  create(fields: Fields, options?: SessionOptions): Promise<string>;
  /**
   * Creates a session with the given id.
   *
   * @param id - The session id.
   * @param fields - The initial fields, as a plain object.
   * @param options - The session's TTL.
   * @returns The session id.
   * @throws `INVALID_OPTION` if an argument is invalid, or the id is in use or recently destroyed.
   */
  create(id: string, fields: Fields, options?: SessionOptions): Promise<string>;
  async create(
    first: string | Fields,
    second?: Fields | SessionOptions,
    third?: SessionOptions,
  ): Promise<string> {
    if (typeof first !== "string") checkArguments(arguments, "sessions.create(fields, options)");
    const [id, fields, options] =
      typeof first === "string"
        ? [checkString("id", first), second, third]
        : [randomBytes(ID_BYTES).toString("base64url"), first, second as SessionOptions];
    const change = changeOf("create", fields, options, this.lifetime);
    if (await this.keyspace.command(id, change)) return id;
    // The message omits the id, which would let a reader of the logs hijack the session.
    const message =
      "An existing or recently destroyed session has the id. Choose another id, or omit it.";
    throw new RaftKVError("INVALID_OPTION", message);
  }

  /**
   * Reads a session without restarting its TTL.
   *
   * @param id - The session id.
   * @returns The fields, or `undefined` if the session does not exist.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.query`.
   */
  get(id: string): Promise<Fields | undefined> {
    return rejectOnThrow(
      () => this.keyspace.query(checkString("id", id), null) as Promise<Fields | undefined>,
    );
  }

  /**
   * Updates some fields and restarts the TTL.
   *
   * @param id - The session id.
   * @param changes - The fields to change. `undefined` removes a field.
   * @param options - A new TTL.
   * @returns Whether the session exists. If not, nothing is written.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  update(id: string, changes: SessionChanges<Fields>, options?: SessionOptions): Promise<boolean> {
    return rejectOnThrow(() => {
      const change = changeOf("update", changes, options);
      return this.keyspace.command(checkString("id", id), change);
    });
  }

  /**
   * Restarts a session's TTL.
   *
   * @param id - The session id.
   * @param options - A new TTL.
   * @returns Whether the session exists.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  touch(id: string, options?: SessionOptions): Promise<boolean> {
    if (options !== undefined) return this.update(id, {}, options);
    return rejectOnThrow(() => this.keyspace.command(checkString("id", id), TOUCH));
  }

  /**
   * Destroys a session and blocks its id for `mark` milliseconds.
   *
   * @param id - The session id.
   * @returns Whether the session existed.
   * @throws `INVALID_OPTION` if an argument is invalid, and the errors of `Keyspace.command`.
   */
  async destroy(id: string): Promise<boolean> {
    return this.keyspace.command(checkString("id", id), { type: "destroy", mark: this.mark });
  }

  /** Destroys all sessions. Sessions created concurrently may remain. */
  async clear(): Promise<void> {
    await this.keyspace.commandOnAllKeys({ type: "destroy", mark: this.mark });
  }

  /**
   * Iterates over all sessions.
   *
   * @returns An iterator of `[id, fields]` pairs.
   */
  all(): AsyncGenerator<[id: string, fields: Fields], void, undefined> {
    return walk(this.keyspace.keys(), (id) => this.get(id));
  }

  /** @internal Exposes `Keyspace.beforeClose` for multi-step calls. */
  beforeClose<T>(call: Promise<T>): Promise<T> {
    return this.keyspace.beforeClose(call);
  }
}

guardArguments(Sessions, "sessions", {
  create: "id, fields, options",
  get: "id",
  update: "id, changes, options",
  touch: "id, options",
  destroy: { takes: "id", remedy: "Call it once for each session.", isHandler: true },
  clear: { takes: "", remedy: "To end only some sessions, call destroy(id).", isHandler: true },
  all: { takes: "", remedy: "Filter the results in your own code.", fails: throws },
});

/**
 * Opens a session store shared by all processes.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The TTL and the node to use.
 * @returns The sessions.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const sessions = await openSessions("sessions", { lifetime: 3_600_000 });
 * const id = await sessions.create({ user: "ada" });
 * await sessions.update(id, { theme: "dark" });
 * ```
 */
export async function openSessions<Fields extends object = Record<string, unknown>>(
  name: string,
  options: SessionsOptions,
): Promise<Sessions<Fields>> {
  checkArguments(arguments, "openSessions(name, options)");
  const own = ["lifetime", "mark", "localReads"];
  checkOptions(options, ["kv", "policy", ...own]);
  const lifetime = checkDuration("lifetime", options.lifetime);
  const mark = checkDuration("mark", options.mark ?? TOMBSTONE_MS, 0);
  return new Sessions(await openPart(name, sessionsModule, options, own), lifetime, mark);
}

function changeOf(
  type: "create" | "update",
  fields: unknown,
  options: SessionOptions | undefined,
  defaultLifetime?: number,
): Change {
  if (options !== undefined) checkOptions(options, ["lifetime", "left"]);
  const lifetime =
    options?.lifetime === undefined ? defaultLifetime : checkDuration("lifetime", options.lifetime);
  const given = checkFields(fields);
  const change =
    lifetime === undefined ? { type, fields: given } : { type, fields: given, lifetime };
  return options?.left === undefined
    ? change
    : { left: checkDuration("time left", options.left), ...change };
}

function checkFields(fields: unknown): object {
  if (isPlainObject(fields)) return fields;
  throw invalidOption("The fields argument", fields, "a plain object");
}
