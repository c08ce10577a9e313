/** What operators are told about streams. */

/** A consumer's progress in all streams of a keyspace. */
export interface ConsumerStatus {
  readonly name: string;
  /** The number of entries that it has yet to process. */
  readonly lag: number;
  /** The number of streams that have such entries. */
  readonly streamsBehind: number;
  /** The number of streams on which its handler failed last time. */
  readonly streamsFailing: number;
}

/** The retention and the consumers of a keyspace of streams. */
export interface StreamsStatus {
  /** The milliseconds for which entries are kept, or `null` if they are kept for ever. */
  readonly keep: number | null;
  readonly consumers: readonly ConsumerStatus[];
}

/** One keyspace of streams, as the status and `raft-kv streams status` show it. */
export interface StreamsView {
  readonly keyspace: string;
  /** `null` if it could not be read. */
  readonly status: StreamsStatus | null;
  /** The error's code in that case. */
  readonly error: string | null;
}

/** The result of removing a stream or a consumer. */
export interface StreamsRemoval {
  readonly existed: boolean;
}
