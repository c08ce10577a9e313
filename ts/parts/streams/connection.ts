/** The calls that a process makes on a keyspace of streams. */

import { callError } from "../../calls/call.ts";
import type {
  Keyspace,
  KeyspaceIndex,
  ListEntry,
  RaftKVError,
  RaftKVFunctions,
} from "../../node/core-api.ts";
import { isRefusal, transact } from "../part-calls.ts";
import { DUE, OUTDATED } from "./head.ts";
import {
  HEAD_PREFIX,
  type HeadKey,
  RESTORE_KEY,
  RESTORING,
  SETTINGS_KEY,
  type StreamsCommand,
  type StreamsKey,
  type StreamsQuery,
} from "./module.ts";
import { END } from "./position.ts";
import { defaultSettings, type Settings } from "./settings.ts";

export type StreamsKeyspace = Keyspace<StreamsKey, StreamsCommand, unknown, StreamsQuery, unknown>;

export type Write = readonly [key: StreamsKey, command: StreamsCommand];

/** A range of the index `due`. */
export type DueRange =
  { readonly prefix: [string] } | { readonly start: [string]; readonly end: [string] };

/** New streams that get their cursors in one step. */
const ENROLLED_STREAMS_MAX = 500;

export function headKey(stream: string): HeadKey {
  return `${HEAD_PREFIX}${stream}`;
}

export function streamOf(head: HeadKey): string {
  return head.slice(HEAD_PREFIX.length);
}

/** The streams in which a consumer has unprocessed entries, in the order of their `readyAt`. */
export function dueFor(id: string): DueRange {
  return { start: [DUE.consumer(id)], end: [DUE.consumer(id) + END] };
}

export function isRestoring(error: unknown): boolean {
  return (
    isRefusal(error, RESTORING) || (error as RaftKVError | null)?.code === "RESTORE_IN_PROGRESS"
  );
}

/** Typed access to the keys of streams. */
export class StreamsConnection {
  readonly keyspace: StreamsKeyspace;
  private readonly kv: Pick<RaftKVFunctions, "atomic">;
  private readonly due: KeyspaceIndex<HeadKey, StreamsQuery, unknown>;

  constructor(kv: Pick<RaftKVFunctions, "atomic">, keyspace: StreamsKeyspace) {
    this.kv = kv;
    this.keyspace = keyspace;
    this.due = keyspace.index("due" as never) as never;
  }

  /** Rethrows an error, with the code that tells callers what to do about a restore. */
  readonly rethrow = (error: unknown): never => {
    if (!isRefusal(error, RESTORING)) throw error;
    throw callError("RESTORE_IN_PROGRESS", "not applied", { keyspace: this.keyspace.name });
  };

  command<Answer>(key: StreamsKey, command: StreamsCommand): Promise<Answer> {
    return this.keyspace.command(key, command).catch(this.rethrow) as Promise<Answer>;
  }

  query<Answer>(key: StreamsKey, query: StreamsQuery): Promise<Answer | undefined> {
    return this.keyspace.query(key, query).catch(this.rethrow) as Promise<Answer | undefined>;
  }

  async settings(): Promise<Settings> {
    return (await this.query<Settings>(SETTINGS_KEY, "value")) ?? defaultSettings();
  }

  /**
   * Like `settings`, but after a restore it has the roster applied again. The restore may have
   * replaced the roster, and left heads that follow the former one.
   */
  async checkedSettings(): Promise<Settings> {
    const [settings, at = 0] = await Promise.all([
      this.settings(),
      this.query<number>(RESTORE_KEY, "value"),
    ]);
    if (at === settings.restoredAt) return settings;
    return this.command(SETTINGS_KEY, { type: "restored", at });
  }

  /** The first heads in a range of the index, with their answers if there is a query. */
  async listDue<Answer = undefined>(
    range: DueRange,
    limit: number,
    query?: StreamsQuery,
  ): Promise<readonly ListEntry<HeadKey, Answer>[]> {
    const options = { ...range, limit, query } as never;
    return (await this.due.list(options).catch(this.rethrow)).entries as never;
  }

  /** All heads in a range of the index. */
  allDue<Answer>(
    range: DueRange,
    query?: StreamsQuery,
  ): AsyncGenerator<ListEntry<HeadKey, Answer>> {
    return this.due.entries({ ...range, query } as never) as never;
  }

  /** The last positions of a stream's segments, from `start` on. */
  async listSegments(stream: string, start: string, limit: number): Promise<string[]> {
    const range = { prefix: ["segment", stream], start: ["segment", stream, start], limit };
    const { entries } = await this.keyspace.list(range as never);
    return entries.map(({ key }) => key[2] as string);
  }

  /** Commits commands atomically. Returns `false` if the module has refused one as `outdated`. */
  transact(writes: readonly Write[], outdated: string = OUTDATED): Promise<boolean> {
    const isOutdated = (error: unknown) => isRefusal(error, outdated);
    return transact(this.kv, this.keyspace, writes, isOutdated).catch(this.rethrow);
  }

  /** Applies the roster to all heads, unless that has been done. Each process may repeat it. */
  async enrollAll({ version, enrolled, consumers }: Settings): Promise<void> {
    if (enrolled === version) return;
    const command = { type: "enroll", version, ids: consumers.map(([, id]) => id), ifNew: false };
    await this.keyspace
      .commandOnAllKeys(command as StreamsCommand, { prefix: HEAD_PREFIX } as never)
      .catch(this.rethrow);
    await this.command(SETTINGS_KEY, { type: "enrolled", version });
  }

  /**
   * Applies the roster to some of the new heads, and returns whether there were any. It is read after
   * the listing, so `enrollAll` for any later roster finds these heads.
   */
  async enrollNew(): Promise<boolean> {
    const heads = await this.listDue({ prefix: [DUE.enroll] }, ENROLLED_STREAMS_MAX);
    if (heads.length === 0) return false;
    const { version, consumers } = await this.settings();
    const ids = consumers.map(([, id]) => id);
    const command = { type: "enroll", version, ids, ifNew: true } as const;
    await Promise.all(heads.map(({ key }) => this.command(key, command)));
    return true;
  }
}
