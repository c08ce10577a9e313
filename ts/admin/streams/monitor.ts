/** The admin layer's access to streams, which are implemented in a higher layer. */
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import type { StreamsStatus, StreamsView } from "./types.ts";

/** The methods of `Streams` that operators use. */
export interface ManagedStreams {
  status(): Promise<StreamsStatus>;
  remove(stream: string): Promise<boolean>;
  removeConsumer(name: string): Promise<boolean>;
}

/** The streams of the active node's cluster. */
export interface StreamsSource {
  /** The names of the keyspaces that hold streams, sorted. Empty before `RaftKV.init`. */
  names(): readonly string[];
  /** A handle to one of them. It needs no closing. */
  open(name: string): ManagedStreams;
}

/** Keyspaces of streams whose status is monitored. */
const MONITORED_MAX = 1_000;
/** A read that takes longer than its caller waits still serves the callers of the next minute. */
const LATE_VIEW_MS = 60_000;

/**
 * Reads the consumers' lag on request, with at most one read per keyspace in flight, so an
 * unavailable shard neither blocks callers nor piles up calls.
 */
export class StreamsMonitor {
  readonly source: StreamsSource;
  private readonly reads = new Map<string, Promise<StreamsView>>();
  private readonly latest = new Map<string, { readonly view: StreamsView; readonly at: number }>();

  constructor(source: StreamsSource) {
    this.source = source;
  }

  /** Waits at most `waitMs`. Never rejects. */
  read(waitMs: number, only?: string): Promise<StreamsView[]> {
    const all = this.source.names().slice(0, MONITORED_MAX);
    for (const name of new Set(this.latest.keys()).difference(new Set(all)))
      this.latest.delete(name);
    const views = (only === undefined ? all : [only]).map(async (keyspace) => {
      const read = this.reads.getOrInsertComputed(keyspace, () =>
        this.readOne(keyspace).then((view) => {
          this.reads.delete(keyspace);
          this.latest.set(keyspace, { view, at: performance.now() });
          return view;
        }),
      );
      const view = await within(read, waitMs, undefined);
      if (view !== ENDED) return view;
      const late = this.latest.get(keyspace);
      const isRecent = late !== undefined && performance.now() - late.at < LATE_VIEW_MS;
      return isRecent ? late.view : { keyspace, status: null, error: "TIMEOUT" };
    });
    return Promise.all(views);
  }

  /** A failure is reduced to its code, as its message may quote data. */
  private async readOne(keyspace: string): Promise<StreamsView> {
    try {
      return { keyspace, status: await this.source.open(keyspace).status(), error: null };
    } catch (error) {
      return {
        keyspace,
        status: null,
        error: error instanceof RaftKVError ? error.code : "INTERNAL",
      };
    }
  }
}
