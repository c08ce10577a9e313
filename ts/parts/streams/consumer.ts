/** A named consumer in one process: finds the streams that have entries for it, and takes turns. */
import { AsyncLocalStorage } from "node:async_hooks";
import { inspect } from "node:util";
import { pause } from "../../base/flow/deadline.ts";
import { checkLease, checkOptions, invalidOption, optionError } from "../../base/validation.ts";
import { CLEANUP, guardArguments } from "../../calls/argument-guards.ts";
import { LogRateLimiter } from "../../config/logging/rate-limit.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { isTerminal } from "../part-calls.ts";
import type { StreamRecord } from "./blocks.ts";
import { dueFor, isRestoring, type StreamsConnection, streamOf } from "./connection.ts";
import { type CursorView, SETTINGS_KEY } from "./module.ts";
import { CONSUMERS_MAX, idOf, type Settings } from "./settings.ts";
import { type ConsumeContext, Turn, type TurnPorts } from "./turn.ts";

/** Processes consecutive records of one stream. If it throws or rejects, it gets them again. */
export type StreamHandler<Entry = unknown> = (
  records: StreamRecord<Entry>[],
  context: ConsumeContext,
) => unknown;

/** Options of {@link Streams.consume}. */
export interface ConsumeOptions {
  /** The most records per call of the handler, up to 10,000. Default: 1,000. */
  readonly batchSize?: number | undefined;
  /** The number of streams that this process handles at a time, up to 500. Default: 32. */
  readonly concurrency?: number | undefined;
  /** The milliseconds after which others take over a crashed process's streams. Default: 10,000. */
  readonly lease?: number | undefined;
  /** Gets each failure instead of the log. `stream` is absent if it concerns the whole consumer. */
  readonly onError?:
    | ((
        error: unknown,
        context: { readonly stream?: string; readonly attempt?: number },
      ) => unknown)
    | undefined;
}

const LEASE_MS_MIN = 1_000;
const RETRY_MS = 500;
const LOG_MESSAGES_MAX = 10;
const LOG_WINDOW_MS = 10_000;

/** The consumer whose handler is running, which cannot wait for its own end. */
const handling = new AsyncLocalStorage<object>();

/** A running consumer. Created by {@link Streams.consume}. */
export class StreamConsumer {
  /** The consumer's name. */
  readonly name: string;
  /**
   * Resolves once the consumer is registered, so that retention waits for it. Rejects if it stops
   * before that. You need not await it.
   */
  readonly ready: Promise<void>;
  private readonly registration = Promise.withResolvers<void>();
  private readonly ports: TurnPorts;
  private readonly concurrency: number;
  private readonly onError: ConsumeOptions["onError"];
  private readonly limiter = new LogRateLimiter(LOG_MESSAGES_MAX, LOG_WINDOW_MS);
  private readonly turns = new Map<string, readonly [turn: Turn, ended: Promise<void>]>();
  /** The streams whose turns must be followed by a search, even without a further change. */
  private readonly skipped = new Set<string>();
  private readonly closing = new AbortController();
  private readonly closed: Promise<void>;
  /** Ends the current wait for work, so that a new one starts with a search. */
  private waiting = new AbortController();
  /** Resumes a search that waits for a turn to end. */
  private whenFree: (() => void) | undefined;
  private id: string | undefined;
  /** The milliseconds after the last search at which the next lease or backoff ends. */
  private nextReadyMs = Number.POSITIVE_INFINITY;

  /** @internal Created by `consume`. */
  constructor(
    connection: StreamsConnection,
    name: string,
    handler: StreamHandler<never>,
    options: ConsumeOptions,
  ) {
    checkOptions(options, ["batchSize", "concurrency", "lease", "onError"]);
    const { batchSize = 1_000, concurrency = 32, lease = 10_000, onError } = options;
    checkCount("batchSize", batchSize, 10_000);
    checkCount("concurrency", concurrency, 500);
    checkLease(lease, LEASE_MS_MIN);
    if (onError !== undefined && typeof onError !== "function")
      throw invalidOption("The option onError", onError, "a function");
    this.name = name;
    this.concurrency = concurrency;
    this.onError = onError;
    this.ready = this.registration.promise;
    this.ready.catch(() => undefined);
    this.ports = {
      connection,
      lease,
      batchSize,
      handle: (records, context) => handling.run(this, handler, records as never, context),
      failed: (error, { stream, attempt }) => this.report(error, { stream, attempt }),
      isClosing: () => this.closing.signal.aborted,
    };
    const done = connection.keyspace.delayClose({
      finish: () => this.stop(),
      stop: () => this.turns.forEach(([turn]) => void turn.abort()),
    });
    this.closed = this.run().finally(done);
  }

  /**
   * Stops this process's consumer. It keeps its positions, and other processes continue at once.
   *
   * @returns A promise that resolves when the running handlers have ended and their progress is
   *   stored. Within a handler, it resolves at once.
   */
  close(): Promise<void> {
    this.stop();
    return handling.getStore() === this ? Promise.resolve() : this.closed;
  }

  /** Like {@link close}, for `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private stop(): void {
    this.closing.abort();
    this.waiting.abort();
    this.whenFree?.();
  }

  private async run(): Promise<void> {
    const { signal } = this.closing;
    // A background wait does not keep the process alive.
    const keepAlive = setInterval(() => undefined, 2 ** 30);
    while (!signal.aborted) {
      const waiting = new AbortController();
      this.waiting = waiting;
      try {
        await this.ports.connection.keyspace.waitInBackground(SETTINGS_KEY, "value", {
          signal: waiting.signal,
          scope: "shards",
          isAwaited: () => false,
          afterQuery: () => this.search(),
          validFor: () => this.nextReadyMs,
        });
      } catch (error) {
        if (waiting.signal.aborted) continue;
        this.failed(error);
        await pause(RETRY_MS, signal);
      }
    }
    this.registration.reject(new RaftKVError("CLOSED", "the consumer was closed"));
    clearInterval(keepAlive);
    await Promise.all(this.turns.values().map(([, ended]) => ended));
  }

  /** Starts turns on the streams that are ready. It runs again after any change of the streams. */
  private async search(): Promise<void> {
    const { turns, concurrency } = this;
    const { connection } = this.ports;
    while (turns.size >= concurrency && !this.ports.isClosing())
      await new Promise<void>((resolve) => {
        this.whenFree = resolve;
      });
    if (this.ports.isClosing()) return;
    const list = async (id: string | undefined) =>
      id === undefined
        ? []
        : connection.listDue<CursorView>(dueFor(id), concurrency + 1, { cursor: id });
    const known = this.id;
    let [settings, heads] = await Promise.all([connection.checkedSettings(), list(known)]);
    const id = await this.register(settings);
    if (id !== known) heads = await list(id);
    this.nextReadyMs = Number.POSITIVE_INFINITY;
    for (const { key, value } of heads) {
      const stream = streamOf(key);
      if (this.ports.isClosing()) return;
      // Its release may have woken this search before its turn learns of it.
      if (turns.has(stream)) this.skipped.add(stream);
      else if (value.waitMs > 0) this.nextReadyMs = Math.min(this.nextReadyMs, value.waitMs);
      else if (turns.size < concurrency) this.start(id, stream);
      else this.nextReadyMs = 0;
    }
    await connection.enrollNew();
  }

  /** Returns the consumer's id. It joins the roster at first, and after a restore that lacks it. */
  private async register(current: Settings): Promise<string> {
    const { name, ports } = this;
    const { connection } = ports;
    let settings = current;
    if (idOf(settings, name) === undefined) {
      if (this.id !== undefined && settings.removed.includes(this.id))
        throw this.fatal(
          new RaftKVError("NOT_FOUND", "the consumer was removed, so it has stopped"),
        );
      settings = await connection.command<Settings>(SETTINGS_KEY, { type: "join", name });
    }
    const id = idOf(settings, name);
    if (id === undefined) {
      const message = `The streams already have ${CONSUMERS_MAX} consumers, which is the limit. Remove one with removeConsumer.`;
      throw this.fatal(optionError(message));
    }
    await connection.enrollAll(settings);
    this.id = id;
    this.registration.resolve();
    return id;
  }

  private start(id: string, stream: string): void {
    const turn = new Turn(this.ports, id, stream);
    const ended = turn
      .run()
      .catch((error: unknown) => {
        this.failed(error);
        this.skipped.add(stream);
        return pause(RETRY_MS, this.closing.signal);
      })
      .finally(() => {
        this.turns.delete(stream);
        this.whenFree?.();
        if (this.skipped.delete(stream)) this.waiting.abort();
      });
    this.turns.set(stream, [turn, ended]);
  }

  /** Handles a failed call. The consumer goes on unless no call can succeed any more. */
  private failed(error: unknown): void {
    if (this.ports.isClosing() || isRestoring(error)) return;
    if (isTerminal(error)) this.fatal(error);
    else this.report(error, {});
  }

  private fatal(error: unknown): unknown {
    this.registration.reject(error);
    this.report(error, {});
    this.stop();
    for (const [turn] of this.turns.values()) turn.abort();
    return error;
  }

  private report(error: unknown, context: { stream?: string; attempt?: number }): void {
    const { onError } = this;
    if (onError === undefined) this.log(error, context);
    else Promise.try(onError, error, context).catch((thrown: unknown) => this.log(thrown, {}));
  }

  private log(error: unknown, { stream, attempt }: { stream?: string; attempt?: number }): void {
    const line = this.limiter.next();
    if (line === undefined) return;
    const { keyspace } = this.ports.connection;
    const what =
      stream === undefined ? "had an error" : `failed in attempt ${attempt}, and will retry`;
    const redacted = `streams ${keyspace.name}: a consumer ${what}`;
    const where = stream === undefined ? this.name : `${this.name} on stream ${stream}`;
    const fields = line.leftOut > 0 ? { leftOut: line.leftOut } : {};
    keyspace.logWarning(`${redacted}: ${where}: ${inspect(error)}`, redacted, fields);
  }
}

guardArguments(StreamConsumer, "consumer", { close: CLEANUP });

function checkCount(name: string, count: number, max: number): void {
  if (Number.isInteger(count) && count >= 1 && count <= max) return;
  throw invalidOption(`The option ${name}`, count, `a whole number from 1 to ${max}`);
}
