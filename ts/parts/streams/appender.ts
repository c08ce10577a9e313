/** Batches a process's appends, so that those to one stream share a command. */
import { atTickEnd } from "../../base/flow/scheduler.ts";
import type { CommandOptions } from "../../node/core-api.ts";
import { BLOCK_BYTES_MAX, BLOCK_ENTRIES_MAX } from "./blocks.ts";
import { headKey, type StreamsConnection } from "./connection.ts";
import type { Maintainer } from "./maintainer.ts";
import type { AppendResult } from "./module.ts";
import { positionAfter } from "./position.ts";

/** The appends of the next command on a stream. */
interface Batch {
  entries: string;
  readonly callers: PromiseWithResolvers<string>[];
}

/** Sends the appends of a tick at its end, in call order. */
export class Appender {
  private readonly connection: StreamsConnection;
  private readonly maintainer: Maintainer;
  private readonly batches = new Map<string, Batch>();
  /** Ends the promise by which the unsent batches delay the node's `close()`. */
  private whenSent: (() => void) | undefined;

  constructor(connection: StreamsConnection, maintainer: Maintainer) {
    this.connection = connection;
    this.maintainer = maintainer;
  }

  /** Appends an encoded entry, and resolves to its position. */
  append(stream: string, entry: string): Promise<string> {
    if (this.whenSent === undefined) this.flushSoon();
    let batch = this.batches.get(stream);
    if (batch !== undefined && !fits(batch, entry)) {
      this.send(stream, batch);
      batch = undefined;
    }
    const caller = Promise.withResolvers<string>();
    if (batch === undefined) this.batches.set(stream, { entries: entry, callers: [caller] });
    else {
      batch.entries += entry;
      batch.callers.push(caller);
    }
    return caller.promise;
  }

  /** Like `append`, in a command of its own. */
  async appendAlone(stream: string, entries: string, options: CommandOptions): Promise<string> {
    const { keyspace, rethrow } = this.connection;
    this.flush(stream);
    const command = { type: "append", count: 1, entries } as const;
    const result = await keyspace.command(headKey(stream), command, options).catch(rethrow);
    this.maintainer.appended(entries.length);
    return this.firstOf(stream, result as AppendResult);
  }

  /** Sends a stream's batch now, so that it precedes the next call on the stream. */
  flush(stream: string): void {
    const batch = this.batches.get(stream);
    if (batch === undefined) return;
    this.batches.delete(stream);
    this.send(stream, batch);
  }

  private flushSoon(): void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.whenSent = resolve;
    void this.connection.keyspace.beforeClose(promise);
    atTickEnd(() => {
      this.whenSent = undefined;
      const batches = [...this.batches];
      this.batches.clear();
      for (const [stream, batch] of batches) this.send(stream, batch);
      resolve();
    });
  }

  private send(stream: string, { entries, callers }: Batch): void {
    const { keyspace, rethrow } = this.connection;
    const resolveAll = (first: string) => {
      for (let at = 0; at < callers.length; at++) callers[at]?.resolve(positionAfter(first, at));
    };
    keyspace.command(headKey(stream), { type: "append", count: callers.length, entries }).then(
      (result) => {
        this.maintainer.appended(entries.length);
        if (typeof result === "string") resolveAll(result);
        else void this.firstOf(stream, result as AppendResult).then(resolveAll);
      },
      (error: unknown) => {
        const failed = Promise.try(rethrow, error);
        for (const { resolve } of callers) resolve(failed);
      },
    );
  }

  private async firstOf(stream: string, result: AppendResult): Promise<string> {
    if (typeof result === "string") return result;
    await this.maintainer.relieve(stream);
    return result[0];
  }
}

function fits({ entries, callers }: Batch, entry: string): boolean {
  return callers.length < BLOCK_ENTRIES_MAX && entries.length + entry.length <= BLOCK_BYTES_MAX;
}
