/** `raft-kv/express-session`: a store for express-session. */
import { isDeepStrictEqual } from "node:util";
import { type Session, type SessionData, Store } from "express-session";
import {
  checkArguments,
  checkOptions,
  checkSeconds,
  invalidOption,
  isPlainObject,
  rejectOnThrow,
  TIMESTAMP_MS_MIN,
} from "../base/validation.ts";
import { RaftKVError } from "../index.ts";
import { type LocalReadsOptions, openSessions, type Sessions } from "../parts/index.ts";
import { createMetadataSlot } from "../parts/metadata-slot.ts";
import { PendingByKey } from "../parts/pending-by-key.ts";

/** Options of {@link openSessionStore}. */
export interface SessionStoreOptions extends LocalReadsOptions {
  /**
   * The TTL in seconds for sessions whose cookie has no `maxAge`. Default: one day. Unlike in
   * connect-redis, it cannot be a function: set `request.session.cookie.maxAge` instead.
   */
  readonly ttl?: number | undefined;
  /** If `true`, requests that change nothing do not restart the TTL. Default: `false`. */
  readonly disableTouch?: boolean | undefined;
}

/** A cookie without `expires`, which is recomputed on each load. */
type StoredCookie = Readonly<Record<string, unknown>> & { readonly originalMaxAge: number | null };

/** A session's contents at one point in time. */
interface SessionSnapshot {
  readonly cookie: StoredCookie;
  /** All fields except the cookie. */
  readonly fields: ReadonlyMap<string, Field>;
}

/** A field as JSON, or as a primitive that JSON would preserve. */
type Field = string | number | boolean | { readonly json: string };

/** The TTL in milliseconds for this write (`left`) and for later requests (`lifetime`). */
interface SessionTtl {
  readonly left: number;
  readonly lifetime: number;
}

/** The Node.js-style callback of a store method. */
export type Callback<Found = unknown> = (error: unknown, found?: Found) => void;

type Fields = Record<string, unknown>;

/** The id and stored contents against which a session object's changes are computed. */
interface Baseline {
  readonly sid: string;
  readonly known: SessionSnapshot | Promise<SessionSnapshot | undefined>;
}

const DAY_S = 86_400;
/** express-session recomputes `originalMaxAge` on each request and loses a few milliseconds. */
const DRIFT_MS = 1000;

/**
 * A store for express-session. Created by {@link openSessionStore}.
 *
 * express-session saves the whole session after a request. The store writes only the difference
 * from the loaded state, so concurrent requests neither undo each other's changes nor revive a
 * destroyed session.
 */
export class SessionStore extends Store {
  /** The underlying sessions, for access outside of requests. */
  readonly sessions: Sessions;
  private readonly ttl: number;
  private readonly disableTouch: boolean;
  /** Each session object's state when it was loaded or last saved. */
  private readonly baselines = createMetadataSlot<Baseline>();
  /** The last pending replacement of each session. */
  private readonly replacing = new PendingByKey();

  /** @internal Created by `openSessionStore`; `ttl` is in milliseconds */
  constructor(sessions: Sessions, ttl: number, disableTouch: boolean) {
    super();
    this.sessions = sessions;
    this.ttl = ttl;
    this.disableTouch = disableTouch;
  }

  /**
   * Loads a session.
   * @param sid - The session id.
   * @param callback - Receives the session, or `null` if it does not exist.
   */
  override get(sid: string, callback: Callback<SessionData | null>): void {
    toCallback(this.sessions.get(sid), callback, (fields) => this.loaded(sid, fields));
  }

  private loaded(sid: string, fields: Fields | undefined): SessionData | null {
    if (fields === undefined) return null;
    const session = sessionOf(fields);
    this.baselines.set(session, { sid, known: takeSnapshot(session) });
    return session;
  }

  /** Called by express-session to attach the result of `get` to a request. */
  override createSession(
    req: Parameters<Store["createSession"]>[0],
    data: SessionData,
  ): Session & SessionData {
    const known = this.baselines.get(data);
    const session = super.createSession(req, data);
    if (known !== undefined) this.baselines.set(session, known);
    return session;
  }

  /**
   * Saves a session's changes, unless it has expired or was destroyed since it was loaded.
   * @param sid - The session id.
   * @param session - The session. An object not loaded from this store replaces the stored one.
   * @param callback - Called on completion.
   */
  override set(sid: string, session: SessionData, callback?: Callback): void {
    const saved = rejectOnThrow(() => this.save(sid, session));
    toCallback(saved, callback, nothing);
  }

  /**
   * Restarts the TTL of an unchanged session.
   * @param sid - The session id.
   * @param session - The session, whose cookie determines the TTL.
   * @param callback - Called on completion.
   */
  override touch(sid: string, session: SessionData, callback?: Callback): void {
    const refreshed = this.disableTouch
      ? Promise.resolve()
      : rejectOnThrow(() => this.refresh(sid, session));
    toCallback(refreshed, callback, nothing);
  }

  /**
   * Destroys a session.
   * @param sid - The session id.
   * @param callback - Receives whether the session existed.
   */
  override destroy(sid: string, callback?: Callback): void {
    toCallback(this.sessions.destroy(sid), callback, (existed) => existed);
  }

  /**
   * Lists all sessions.
   * @param callback - Receives the sessions, each with its `id`.
   */
  override all(callback: Callback<(SessionData & { readonly id: string })[]>): void {
    toCallback(this.list(), callback, (sessions) => sessions);
  }

  /**
   * Counts the sessions.
   * @param callback - Receives the count.
   */
  override length(callback: Callback<number>): void {
    toCallback(this.list(), callback, (sessions) => sessions.length);
  }

  /**
   * Destroys all sessions.
   * @param callback - Called on completion.
   * @throws `INVALID_OPTION` if the argument is not a function.
   */
  override clear(callback?: Callback): void {
    if (callback != null && typeof callback !== "function") {
      throw invalidOption(
        "The argument of clear",
        callback,
        "a callback; destroy(id) ends one session",
      );
    }
    toCallback(this.sessions.clear(), callback, nothing);
  }

  private async list(): Promise<(SessionData & { readonly id: string })[]> {
    const all = [];
    for await (const [id, fields] of this.sessions.all()) all.push({ ...sessionOf(fields), id });
    return all;
  }

  private save(sid: string, session: SessionData): Promise<unknown> {
    const current = takeSnapshot(session);
    const ttl = this.ttlOf(session);
    const baseline = this.baselines.get(session);
    if (baseline !== undefined && baseline.sid !== sid)
      return this.write(sid, undefined, current, ttl);
    // A request may save repeatedly without waiting. Each save writes the changes since the last.
    const before = baseline?.known;
    const saved = this.withSnapshot(before, (known) => this.write(sid, known, current, ttl));
    const known = saved.then(
      () => current,
      () => before,
    );
    this.baselines.set(session, { sid, known });
    return saved;
  }

  /** Calls `work` with the snapshot: synchronously, unless a save is pending. */
  private withSnapshot(
    known: SessionSnapshot | undefined | Promise<SessionSnapshot | undefined>,
    work: (known: SessionSnapshot | undefined) => Promise<unknown>,
  ): Promise<unknown> {
    return known instanceof Promise ? this.sessions.beforeClose(known.then(work)) : work(known);
  }

  private write(
    sid: string,
    known: SessionSnapshot | undefined,
    current: SessionSnapshot,
    ttl: SessionTtl,
  ): Promise<unknown> {
    if (ttl.left <= 0) return this.sessions.destroy(sid);
    if (known === undefined) return this.replace(sid, current, ttl);
    const changes: Fields = {};
    for (const [name, field] of current.fields) {
      if (!isSameField(known.fields.get(name), field)) changes[name] = contentOf(field);
    }
    for (const name of known.fields.keys())
      if (!current.fields.has(name)) changes[name] = undefined;
    return this.update(sid, changes, known.cookie, current.cookie, ttl);
  }

  /** Replaces the stored session. This reads before writing, so calls are serialized per id. */
  private replace(sid: string, current: SessionSnapshot, ttl: SessionTtl): Promise<void> {
    const { replacing } = this;
    const work = () => this.replaceNow(sid, current, ttl);
    const own = replacing.last(sid)?.then(work, work) ?? work();
    replacing.add(sid, own);
    return this.sessions.beforeClose(own);
  }

  private async replaceNow(sid: string, current: SessionSnapshot, ttl: SessionTtl): Promise<void> {
    if (await this.create(sid, current, ttl)) return;
    const stored = await this.sessions.get(sid);
    if (stored !== undefined) await this.write(sid, takeSnapshot(sessionOf(stored)), current, ttl);
  }

  private refresh(sid: string, session: SessionData): Promise<unknown> {
    const [cookie, ttl] = [cookieOf(session), this.ttlOf(session)];
    const baseline = this.baselines.get(session);
    return this.withSnapshot(baseline?.sid === sid ? baseline.known : undefined, (known) => {
      if (ttl.left <= 0) return this.sessions.destroy(sid);
      return this.update(sid, undefined, known?.cookie, cookie, ttl);
    });
  }

  private async create(sid: string, current: SessionSnapshot, ttl: SessionTtl): Promise<boolean> {
    const fields: Fields = { cookie: current.cookie };
    for (const [name, field] of current.fields) fields[name] = contentOf(field);
    try {
      await this.sessions.create(sid, fields, ttl);
      return true;
    } catch (error) {
      if (error instanceof RaftKVError && error.code === "INVALID_OPTION") return false;
      throw error;
    }
  }

  /** Writes the cookie only if this request changed it, to preserve changes by other requests. */
  private update(
    sid: string,
    changes: Fields | undefined,
    before: StoredCookie | undefined,
    cookie: StoredCookie,
    ttl: SessionTtl,
  ): Promise<unknown> {
    if (before === undefined || !isSameCookie(before, cookie)) {
      return this.sessions.update(sid, { cookie, ...changes }, ttl);
    }
    return changes === undefined ? this.sessions.touch(sid) : this.sessions.update(sid, changes);
  }

  private ttlOf({ cookie }: SessionData): SessionTtl {
    const { expires, originalMaxAge } = cookie ?? {};
    const left = expires ? timeOf(expires) - Date.now() : Number.NaN;
    if (Number.isNaN(left)) return { left: this.ttl, lifetime: this.ttl };
    const lifetime = Math.max(1, ageOf(originalMaxAge) ?? left);
    // A cookie may expire on any date, so a lifetime of decades is not a mistaken timestamp.
    const max = TIMESTAMP_MS_MIN - 1;
    return { left: Math.min(left, max), lifetime: Math.min(lifetime, max) };
  }
}

/**
 * Opens a store for express-session.
 *
 * @param name - The name of the keyspace that stores the data.
 * @param options - The default TTL, touch behaviour and node.
 * @returns The value for the middleware's `store` option.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const store = await openSessionStore("sessions");
 * app.use(session({ store, secret, resave: false, saveUninitialized: false }));
 * ```
 */
export async function openSessionStore(
  name: string,
  options: SessionStoreOptions = {},
): Promise<SessionStore> {
  checkArguments(arguments, "openSessionStore(name, options)");
  checkOptions(options, ["kv", "policy", "ttl", "disableTouch", "localReads"]);
  const { ttl = DAY_S, disableTouch = false, ...others } = options;
  const lifetime = checkSeconds("ttl", ttl);
  const sessions = await openSessions(name, { ...others, lifetime });
  return new SessionStore(sessions, lifetime, disableTouch);
}

function timeOf(date: Date | string): number {
  return (date instanceof Date ? date : new Date(date)).getTime();
}

/** A browser-session cookie has an `originalMaxAge` of `null` or `false`. */
function ageOf(originalMaxAge: unknown): number | null {
  return Number.isFinite(originalMaxAge) ? (originalMaxAge as number) : null;
}

function nothing(): void {}

/** Captures a session with JSON semantics, like other stores. */
function takeSnapshot(session: SessionData): SessionSnapshot {
  const fields = new Map<string, Field>();
  for (const name of Object.keys(session)) {
    const field = name === "cookie" ? undefined : fieldOf(Reflect.get(session, name));
    if (field !== undefined) fields.set(name, field);
  }
  return { cookie: cookieOf(session), fields };
}

/** Returns `undefined` for values that JSON omits. */
function fieldOf(value: unknown): Field | undefined {
  if (typeof value === "string" || typeof value === "boolean") return value;
  // JSON turns -0 into 0.
  if (Number.isFinite(value)) return (value as number) + 0;
  const json: string | undefined = JSON.stringify(value);
  if (json === undefined) return undefined;
  // A value such as a Date serializes to a primitive, which is how the next request sees it.
  return /^[[{n]/.test(json) ? { json } : JSON.parse(json);
}

function contentOf(field: Field): unknown {
  return typeof field === "object" ? JSON.parse(field.json) : field;
}

function isSameField(one: Field | undefined, other: Field): boolean {
  return typeof one === "object" && typeof other === "object"
    ? one.json === other.json
    : one === other;
}

/** Copies field by field: stringifying `expires` would cost more than the rest of the request. */
function cookieOf({ cookie }: { readonly cookie?: object }): StoredCookie {
  const given = (cookie ?? {}) as Fields;
  const data: Fields = typeof given.toJSON === "function" ? given.toJSON() : given;
  const stored: Fields = { originalMaxAge: null };
  for (const name of Object.keys(data)) {
    const field = name === "expires" || name === "__proto__" ? undefined : fieldOf(data[name]);
    if (field !== undefined) stored[name] = contentOf(field);
  }
  stored.originalMaxAge = ageOf(stored.originalMaxAge);
  return stored as StoredCookie;
}

/** Converts loaded fields to a session in place. */
function sessionOf(fields: Fields): SessionData {
  const cookie = (isPlainObject(fields.cookie) ? fields.cookie : {}) as Fields;
  const age = ageOf(cookie.originalMaxAge);
  cookie.originalMaxAge = age;
  cookie.expires = age === null ? null : new Date(Date.now() + age);
  fields.cookie = cookie;
  return fields as unknown as SessionData;
}

function isSameCookie(one: StoredCookie, other: StoredCookie): boolean {
  const { originalMaxAge: a } = one;
  const { originalMaxAge: b } = other;
  const names = Object.keys(one);
  const isSameIn = (name: string) =>
    name === "originalMaxAge" ||
    one[name] === other[name] ||
    isDeepStrictEqual(one[name], other[name]);
  return (
    (a === null || b === null ? a === b : Math.abs(a - b) < DRIFT_MS) &&
    names.length === Object.keys(other).length &&
    names.every(isSameIn)
  );
}

/** Passes a promise's mapped result, or its error, to a callback. */
function toCallback<Outcome, Found>(
  work: Promise<Outcome>,
  callback: Callback<Found> | undefined,
  make: (outcome: Outcome) => Found,
): void {
  const failed = (error: unknown) => process.nextTick(() => callback?.(error));
  work.then((outcome) => {
    let found: Found;
    try {
      found = make(outcome);
    } catch (error) {
      return failed(error);
    }
    callBack(callback, found);
  }, failed);
}

/** As in Node.js APIs, a throwing callback causes an uncaught exception, not a rejection. */
function callBack<Found>(callback: Callback<Found> | undefined, found: Found): void {
  try {
    callback?.(null, found);
  } catch (thrown) {
    process.nextTick(() => {
      throw thrown;
    });
  }
}
