/** The public API of streams. */
import type { ConsumerStatus, StreamsStatus } from "../../admin/streams/types.ts";
import {
  checkArguments,
  checkNotTimestamp,
  checkOptions,
  invalidOption,
  optionError,
} from "../../base/validation.ts";
import { failsToIterate, guardArguments, throws } from "../../calls/argument-guards.ts";
import { callError, refuse } from "../../calls/call.ts";
import { duration } from "../../config/options/backup-options.ts";
import { resolveCallOptions } from "../../config/options/call-options.ts";
import type { CommandOptions, Keyspace, LeaderHook } from "../../node/core-api.ts";
import { type PartOptions, withKv } from "../part.ts";
import { type StreamInfo, StreamsAdmin } from "./admin.ts";
import { Appender } from "./appender.ts";
import { ENTRY_BYTES_MAX, encodeEntry, type StreamRecord } from "./blocks.ts";
import { headKey, isRestoring, StreamsConnection } from "./connection.ts";
import { type ConsumeOptions, StreamConsumer, type StreamHandler } from "./consumer.ts";
import { ChangeWriter, type KeyChange, type StreamOf } from "./hook.ts";
import { Maintainer } from "./maintainer.ts";
import { SETTINGS_KEY, streamsModule } from "./module.ts";
import { checkName } from "./names.ts";
import { checkAfter, END } from "./position.ts";
import { awaitPage, readPage } from "./reader.ts";
import type { ConsumeContext } from "./turn.ts";

export type {
  ConsumeContext,
  ConsumeOptions,
  ConsumerStatus,
  KeyChange,
  StreamConsumer,
  StreamHandler,
  StreamInfo,
  StreamOf,
  StreamRecord,
  StreamsStatus,
};

/** Options of {@link openStreams}. */
export interface StreamsOptions extends PartOptions {
  /**
   * How long entries are kept: milliseconds, text such as `"7d"`, or `Infinity`. Those that a consumer
   * has yet to process stay longer. It is stored, and applies to all processes. Default: the stored
   * value, which is at first `Infinity`.
   */
  readonly keep?: number | string | undefined;
}

/** Options of {@link Streams.read}. */
export interface ReadOptions {
  /** Starts after this position. Default: at the oldest entry. */
  readonly after?: string | undefined;
  /** Waits for further entries, instead of ending at the stream's end. Default: false. */
  readonly follow?: boolean | undefined;
  /** Ends after this many entries. */
  readonly limit?: number | undefined;
  /** Stops the iteration with `ABORTED`. */
  readonly signal?: AbortSignal | undefined;
}

/** The arguments of a transaction's `command` or `defer` that append an entry. Treat them as opaque. */
export type AppendCommand = readonly [
  keyspace: Keyspace<readonly string[], object, undefined, never, never>,
  key: readonly string[],
  command: object,
];

const KEEP_MS_MIN = 1_000;

/** By `kv` and keyspace name, so that opening the streams again adds no background work. */
const maintainers = new WeakMap<object, Map<string, Maintainer>>();

/**
 * Durable, ordered logs that share a keyspace, such as one per tenant. Created by
 * {@link openStreams}. The name of a stream or consumer can have 512 characters.
 */
export class Streams<Entry = unknown> extends StreamsAdmin {
  private readonly maintainer: Maintainer;
  private readonly appender: Appender;

  /** @internal Created by `openStreams`. */
  constructor(connection: StreamsConnection, maintainer: Maintainer) {
    super(connection);
    this.maintainer = maintainer;
    this.appender = new Appender(connection, maintainer);
  }

  /**
   * Appends an entry, and creates the stream if necessary. The appends of one handle take effect in
   * call order, even if they are not awaited.
   *
   * @param stream - The stream's name.
   * @param entry - Any storable value of up to 1 MiB. It is copied.
   * @param options - Timeout, retries, abort signal, and an idempotency key for your own retries.
   * @returns The entry's position, once it is durable.
   * @throws `INVALID_OPTION` or `DATA_CLONE` if an argument is invalid, and the errors of
   *   `Keyspace.command`.
   */
  append(stream: string, entry: Entry, options?: CommandOptions): Promise<string> {
    try {
      const encoded = encodeFor(stream, entry);
      if (options !== undefined) return this.appender.appendAlone(stream, encoded, options);
      return this.connection.keyspace.traceWrite("append", () =>
        this.appender.append(stream, encoded),
      );
    } catch (error) {
      return refuse(error);
    }
  }

  /**
   * Prepares an entry to be appended by a transaction, so that it exists if and only if that commits.
   * Spread the result into `command` of `kv.atomic()`, or `command` or `defer` of `kv.transaction()`.
   * The command never causes a conflict. It has no result, since the commit assigns the position.
   *
   * @param stream - The stream's name.
   * @param entry - Any storable value of up to 1 MiB. It is copied.
   * @throws `INVALID_OPTION` or `DATA_CLONE` if an argument is invalid.
   * @example
   * ```ts
   * await kv.atomic().command(orders, 7, "place").command(...changes.appendCommand("acme", 7)).commit();
   * ```
   */
  appendCommand(stream: string, entry: Entry): AppendCommand {
    const entries = encodeFor(stream, entry);
    this.flush(stream);
    this.maintainer.prepared(entries.length);
    const command = { type: "add", count: 1, entries };
    return [this.connection.keyspace, headKey(stream), command] as unknown as AppendCommand;
  }

  /**
   * Iterates over a stream's entries in order, without gaps or duplicates. It includes all that were
   * acknowledged before the iteration starts. A stream that does not exist is empty.
   *
   * @param stream - The stream's name.
   * @param options - The position to start after, whether to wait for more, a limit and a signal.
   * @returns The entries with their positions.
   * @throws `HISTORY_GONE` if the next entry has been dropped; `INVALID_OPTION`, `ABORTED`, and the
   *   errors of `Keyspace.query`. All are thrown during iteration.
   * @example
   * ```ts
   * for await (const { position, entry } of changes.read("acme", { after })) console.log(entry);
   * ```
   */
  async *read(
    stream: string,
    options: ReadOptions = {},
  ): AsyncGenerator<StreamRecord<Entry>, void, undefined> {
    const { connection } = this;
    const plan = await Promise.try(checkRead, stream, options).catch(refuse);
    const { follow, signal } = plan;
    let { after, limit } = plan;
    this.flush(stream);
    // Without an end, a reader that is slower than the writers would never finish.
    for (let end = END; limit > 0 && after < end;) {
      this.checkSignal(signal);
      const { records, last } = await (follow
        ? keepingAlive(awaitPage(connection, stream, after, signal))
        : readPage(connection, stream, after));
      if (records.length === 0) return;
      if (!follow && end === END) end = last;
      for (const record of records) {
        if (record.position > end || limit-- === 0) return;
        this.checkSignal(signal);
        after = record.position;
        yield record as StreamRecord<Entry>;
      }
    }
  }

  /**
   * Starts a named consumer in this process. It gets the entries of all streams, each stream's in
   * order and at least once, beginning with the oldest. Processes that use the same name share the
   * streams, and one of them handles a stream at a time.
   *
   * @param name - The name under which its positions are stored.
   * @param handler - Gets consecutive records of one stream. If it throws or rejects, it is retried
   *   with backoff, while the other streams go on.
   * @param options - Batch size, concurrency, lease duration and a listener for errors.
   * @returns The consumer, which runs until it or the node is closed.
   * @throws `INVALID_OPTION` if an argument is invalid.
   */
  consume(
    name: string,
    handler: StreamHandler<Entry>,
    options: ConsumeOptions = {},
  ): StreamConsumer {
    checkName("The consumer's name", name);
    if (typeof handler !== "function") throw invalidOption("The handler", handler, "a function");
    return new StreamConsumer(this.connection, name, handler, options);
  }

  /**
   * Creates a leader hook that appends `{ key, before, after }` for each change that a command, an
   * alarm or an expiry makes in a keyspace: exactly once, and in order per key. Pass it wherever a
   * member opens that keyspace. To add callbacks of your own, spread it into your hook.
   *
   * @param streamOf - Gets the key and the change. Returns the stream's name, or `null` for none.
   * @returns An `untilDone` hook.
   * @throws `INVALID_OPTION` if `streamOf` is not a function.
   * @example
   * ```ts
   * await kv.openKeyspace("orders", Order, { hook: changes.hook(([tenant]) => tenant) });
   * ```
   */
  hook<
    Key = Entry extends KeyChange<infer Known> ? Known : unknown,
    Value = Entry extends KeyChange<unknown, infer Known> ? Known : unknown,
  >(streamOf: StreamOf<Key, Value>): StreamHook<Key, Value> {
    if (typeof streamOf !== "function")
      throw invalidOption("The argument of hook", streamOf, "a function from a key to its stream");
    const writer = new ChangeWriter(this.connection, this.maintainer);
    const hook: LeaderHook = {
      untilDone: true,
      onChanges: (changes) => writer.write(changes, streamOf as StreamOf<unknown, unknown>),
    };
    return hook;
  }

  /** @internal */
  protected override flush(stream: string): void {
    this.appender.flush(stream);
  }

  private checkSignal(signal: AbortSignal): void {
    if (!signal.aborted) return;
    const error = callError("ABORTED", "not applied", { keyspace: this.connection.keyspace.name });
    throw Object.assign(error, { cause: signal.reason });
  }
}

/** The hook of {@link Streams.hook}. It fits a keyspace with these keys and values. */
export type StreamHook<Key, Value> = Pick<LeaderHook<Value, Key>, "untilDone" | "onValueExpired">;

guardArguments(Streams, "streams", {
  append: { takes: "stream, entry, options", remedy: "Append each entry with a call of its own." },
  appendCommand: {
    takes: "stream, entry",
    remedy:
      "Spread its result into the transaction: tx.command(...streams.appendCommand(stream, entry)).",
    fails: throws,
  },
  read: { takes: "stream, options", fails: failsToIterate },
  consume: { takes: "name, handler, options", fails: throws },
  hook: { takes: "streamOf", fails: throws },
});

/**
 * Opens durable, ordered logs that all processes share.
 *
 * @param name - The name of the keyspace that stores them.
 * @param options - The retention and the node to use.
 * @returns The streams.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const changes = await openStreams<{ order: number }>("changes", { keep: "7d" });
 * changes.consume("warehouse", (records, { stream }) => load(stream, records));
 * await changes.append("acme", { order: 7 });
 * ```
 */
export async function openStreams<Entry = unknown>(
  name: string,
  options: StreamsOptions = {},
): Promise<Streams<Entry>> {
  checkArguments(arguments, "openStreams(name, options)");
  checkOptions(options, ["kv", "policy", "keep"]);
  const keep = checkKeep(options.keep);
  return withKv(options, async (kv) => {
    const keyspace = await kv.openKeyspace(name, streamsModule, null, options.policy, {
      ordered: true,
    });
    const connection = new StreamsConnection(kv, keyspace);
    if (keep !== undefined) await storeKeep(connection, keep);
    const byName = maintainers.getOrInsertComputed(kv, () => new Map());
    const maintainer = byName.getOrInsertComputed(name, () => new Maintainer(connection));
    maintainer.start();
    return new Streams<Entry>(connection, maintainer);
  });
}

async function storeKeep(connection: StreamsConnection, keep: number | null): Promise<void> {
  try {
    if ((await connection.settings()).keep !== keep)
      await connection.command(SETTINGS_KEY, { type: "keep", keep });
  } catch (error) {
    // An application must be able to start during a restore, which brings the saved retention.
    if (!isRestoring(error)) throw error;
  }
}

function checkKeep(keep: unknown): number | null | undefined {
  if (keep === Number.POSITIVE_INFINITY) return null;
  checkNotTimestamp("option keep", keep);
  return duration("The option keep", keep, KEEP_MS_MIN, "a second");
}

/** Validates the arguments of an append, and encodes its entry. */
function encodeFor(stream: unknown, entry: unknown): string {
  checkName("The stream", stream);
  if (entry === undefined)
    throw optionError("The entry is undefined. Pass the stream's name, and then the entry.");
  const encoded = encodeEntry(entry);
  if (encoded !== null) return encoded;
  throw optionError(
    `The entry is too large: the limit is ${ENTRY_BYTES_MAX} bytes. Store it under a separate key, and append that key.`,
  );
}

function checkRead(
  stream: string,
  options: ReadOptions,
): { after: string; follow: boolean; limit: number; signal: AbortSignal } {
  checkName("The stream", stream);
  checkOptions(options, ["after", "follow", "limit", "signal"]);
  const { follow = false, limit = Number.POSITIVE_INFINITY } = options;
  if (typeof follow !== "boolean")
    throw invalidOption("The option follow", follow, "true or false");
  if (limit !== Number.POSITIVE_INFINITY && !(Number.isSafeInteger(limit) && limit >= 0))
    throw invalidOption("The option limit", limit, "a whole number");
  const { signal = new AbortController().signal } = resolveCallOptions({ signal: options.signal });
  return { after: checkAfter(options.after), follow, limit, signal };
}

/** A background wait does not keep the process alive. */
function keepingAlive<T>(wait: Promise<T>): Promise<T> {
  const timer = setInterval(() => undefined, 2 ** 30);
  return wait.finally(() => clearInterval(timer));
}
