/** The calls that a process makes on a queue's keyspace. */
import { readAll } from "../../base/flow/read-all.ts";
import {
  type Keyspace,
  type ListEntry,
  RaftKVError,
  type RaftKVFunctions,
} from "../../node/core-api.ts";
import { isRefusal, transact } from "../part-calls.ts";
import { HEAD_KEY, OUTDATED, type QueueKey } from "./archive/keys.ts";
import type { HeadView, ViewRequest } from "./head-queries.ts";
import {
  type DefaultJobOptions,
  type JobOptions,
  type NewJob,
  newJob,
  withDefaults,
} from "./job.ts";
import type { QueueCommand, QueueQuery } from "./module.ts";

/** A queue's keyspace. */
export type QueueKeyspace = Keyspace<QueueKey, QueueCommand, unknown, QueueQuery, unknown>;

/** Starts transactions. */
export type Transactor = Pick<RaftKVFunctions, "atomic">;

/** A range of keys, and the number to fetch at a time. */
export interface KeyRange {
  readonly prefix?: readonly (string | number)[];
  readonly start?: QueueKey;
  readonly end?: QueueKey;
  readonly reverse?: boolean;
  readonly limit: number;
  readonly query?: QueueQuery;
}

/** The pause after a failure to pack. */
const PACKING_RETRY_MS = 1_000;
/** A batch of reads covers the keys of one move. */
export const READS_IN_FLIGHT_MAX = 1_000;

/** Typed access to the head and the other keys of a queue. */
export class QueueConnection {
  readonly kv: Transactor;
  readonly keyspace: QueueKeyspace;
  /** Validated options for the jobs that this handle adds. */
  defaults: DefaultJobOptions | undefined;
  private packing: Promise<void> | undefined;
  private packAfter = 0;

  constructor(kv: Transactor, keyspace: QueueKeyspace) {
    this.kv = kv;
    this.keyspace = keyspace;
  }

  /** Validates and encodes a job. @throws `INVALID_OPTION` or `DATA_CLONE` */
  newJob(data: unknown, given: JobOptions | undefined): NewJob {
    return newJob(data, this.defaults === undefined ? given : withDefaults(given, this.defaults));
  }

  /** Runs a command on the head. */
  command<Answer>(command: QueueCommand): Promise<Answer> {
    return this.keyspace.command(HEAD_KEY, command) as Promise<Answer>;
  }

  /** Queries a key, by default the head. Returns `undefined` if it does not exist. */
  query<Answer>(query: QueueQuery, key: QueueKey = HEAD_KEY): Promise<Answer | undefined> {
    return this.keyspace.query(key, query) as Promise<Answer | undefined>;
  }

  /** Queries many keys. */
  queryAll<Answer>(query: QueueQuery, keys: readonly QueueKey[]): Promise<(Answer | undefined)[]> {
    return readAll(keys, READS_IN_FLIGHT_MAX, (key) => this.query<Answer>(query, key));
  }

  /** Reads the head. Returns `undefined` if it does not exist. */
  view(request: ViewRequest): Promise<HeadView | undefined> {
    return this.query({ ...request, dead: 0 });
  }

  /** Packs the head's records. Never rejects: the head will ask again. */
  async pack(): Promise<void> {
    if (performance.now() < this.packAfter) return;
    this.packing ??= this.packAll()
      .catch(() => {
        this.packAfter = performance.now() + PACKING_RETRY_MS;
      })
      .finally(() => {
        this.packing = undefined;
      });
    await this.packing;
  }

  private async packAll(): Promise<void> {
    // Ends because the first command stops the head from storing further objects.
    while (await this.command<boolean>({ type: "pack" }));
  }

  /** Yields the entries of a range in key order. */
  async *scan<Key, Value = undefined>(range: KeyRange): AsyncGenerator<ListEntry<Key, Value>> {
    let cursor: string | undefined;
    do {
      const page = await this.keyspace.list({ ...range, cursor } as never);
      yield* page.entries as unknown as readonly ListEntry<Key, Value>[];
      ({ cursor } = page);
    } while (cursor !== undefined);
  }

  /** Commits commands atomically. Returns `false` if they were based on an outdated read. */
  transact(commands: readonly (readonly [QueueKey, QueueCommand])[]): Promise<boolean> {
    return transact(this.kv, this.keyspace, commands, isOutdated);
  }
}

function isOutdated(error: unknown): boolean {
  return isRefusal(error, OUTDATED) || (error instanceof RaftKVError && error.code === "CONFLICT");
}
