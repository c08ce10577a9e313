/** What applications and operators can inspect and remove. */
import { inspect } from "node:util";
import type { ConsumerStatus, StreamsStatus } from "../../admin/streams/types.ts";
import { failsToIterate, guardArguments } from "../../calls/argument-guards.ts";
import { dueFor, headKey, type StreamsConnection, streamOf } from "./connection.ts";
import { DUE } from "./head.ts";
import { dropStep } from "./maintainer.ts";
import {
  type CursorView,
  HEAD_PREFIX,
  type HeadKey,
  type HeadSummary,
  SETTINGS_KEY,
} from "./module.ts";
import { checkName } from "./names.ts";
import { START } from "./position.ts";
import { idOf, type Settings } from "./settings.ts";

/** The state of one stream. */
export interface StreamInfo {
  /** The number of stored entries. */
  readonly length: number;
  /** The position of the last appended entry. Read `after` it to get only later ones. */
  readonly last: string;
  /** Each consumer's progress in this stream. */
  readonly consumers: readonly {
    readonly name: string;
    /** The position after which it continues, or `undefined` at the stream's start. */
    readonly position: string | undefined;
    /** The number of entries that it has yet to process. */
    readonly lag: number;
    /** The consecutive failures of its handler. */
    readonly failures: number;
  }[];
}

/** The methods of {@link Streams} that neither append nor read entries. */
export class StreamsAdmin {
  /** @internal */
  protected readonly connection: StreamsConnection;

  /** @internal */
  constructor(connection: StreamsConnection) {
    this.connection = connection;
  }

  /** @internal */
  [inspect.custom](): string {
    return `Streams ${inspect({ name: this.connection.keyspace.name })}`;
  }

  /**
   * Reads each consumer's lag. Its cost grows with the streams that are behind, not with the others.
   *
   * @returns The retention and the consumers, sorted by name.
   * @throws The errors of `Keyspace.list`.
   */
  async status(): Promise<StreamsStatus> {
    const { connection } = this;
    const { keep, consumers } = await connection.settings();
    const sorted = consumers.toSorted(([a], [b]) => (a < b ? -1 : 1));
    const statuses = sorted.map(([name, id]) => this.statusOf(name, id));
    return { keep, consumers: await Promise.all(statuses).catch(connection.rethrow) };
  }

  /**
   * Describes one stream.
   *
   * @param stream - The stream's name.
   * @returns Its state, or `undefined` if it does not exist.
   * @throws `INVALID_OPTION` if the name is invalid, and the errors of `Keyspace.query`.
   */
  async info(stream: string): Promise<StreamInfo | undefined> {
    const { connection } = this;
    const key = headKey(checkName("The stream", stream));
    const [head, settings] = await Promise.all([
      connection.query<HeadSummary>(key, "summary"),
      connection.settings(),
    ]);
    if (head === undefined || head.isRemoved) return undefined;
    const consumers = settings.consumers.map(async ([name, id]) => {
      const cursor = await connection.query<CursorView>(key, { cursor: id });
      const { done = START, lag = 0, failures = 0 } = cursor ?? {};
      return { name, position: done === START ? undefined : done, lag, failures };
    });
    return { length: head.length, last: head.last, consumers: await Promise.all(consumers) };
  }

  /**
   * Iterates over the streams.
   *
   * @returns Their names, in order.
   * @throws The errors of `Keyspace.list`, during iteration.
   */
  async *names(): AsyncGenerator<string, void, undefined> {
    const { keyspace, rethrow } = this.connection;
    try {
      const heads = keyspace.entries({ prefix: HEAD_PREFIX, query: "summary" } as never);
      for await (const { key, value } of heads)
        if (!(value as unknown as HeadSummary).isRemoved) yield streamOf(key as HeadKey);
    } catch (error) {
      rethrow(error);
    }
  }

  /**
   * Deletes a stream with all its entries, also those that consumers have yet to process. A later
   * append starts it again.
   *
   * @param stream - The stream's name.
   * @returns Whether it existed, once its entries are deleted.
   * @throws `INVALID_OPTION` if the name is invalid, and the errors of `Keyspace.command`.
   */
  async remove(stream: string): Promise<boolean> {
    const { connection } = this;
    this.flush(checkName("The stream", stream));
    const existed = await connection.command<boolean | null>(headKey(stream), { type: "remove" });
    // Each step deletes segments, or has lost to one that did.
    while (await dropStep(connection, stream, null));
    return existed === true;
  }

  /**
   * Deletes a consumer's positions, so that retention no longer waits for it. Its running processes
   * stop. If `consume` is called with its name again, it starts at the oldest entries.
   *
   * @param name - The consumer's name.
   * @returns Whether it existed.
   * @throws `INVALID_OPTION` if the name is invalid, and the errors of `Keyspace.command`.
   */
  async removeConsumer(name: string): Promise<boolean> {
    const { connection } = this;
    checkName("The consumer's name", name);
    let settings = await connection.settings();
    const exists = idOf(settings, name) !== undefined;
    if (exists)
      settings = await connection.command<Settings>(SETTINGS_KEY, { type: "leave", name });
    await connection.enrollAll(settings);
    return exists;
  }

  /** @internal Sends the stream's batched appends. */
  protected flush(_stream: string): void {}

  private async statusOf(name: string, id: string): Promise<ConsumerStatus> {
    // A stream moves in the index while it is consumed, so it may be listed twice.
    const cursors = new Map<string, CursorView>();
    for (const range of [{ prefix: [DUE.enroll] as [string] }, dueFor(id)]) {
      for await (const { key, value } of this.connection.allDue<CursorView>(range, { cursor: id }))
        cursors.set(key, value);
    }
    const status = { name, lag: 0, streamsBehind: 0, streamsFailing: 0 };
    for (const { lag, failures } of cursors.values()) {
      status.lag += lag;
      status.streamsBehind += Number(lag > 0);
      status.streamsFailing += Number(failures > 0);
    }
    return status;
  }
}

guardArguments(StreamsAdmin, "streams", {
  status: { takes: "", remedy: "For one stream, call streams.info(stream)." },
  info: "stream",
  names: { takes: "", fails: failsToIterate },
  remove: "stream",
  removeConsumer: "name",
});
