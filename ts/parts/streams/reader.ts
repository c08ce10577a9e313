/** Reads a stream's entries in order, from its segments and its head. */
import { pause } from "../../base/flow/deadline.ts";
import { RaftKVError } from "../../node/core-api.ts";
import { decodeRun, firstNumberOf, firstPositionOf, type StreamRecord } from "./blocks.ts";
import { headKey, isRestoring, type StreamsConnection } from "./connection.ts";
import type { HeadPage, HeadSummary } from "./module.ts";
import { later, numberOf, START } from "./position.ts";

/** Consecutive entries, and the stream's last position when they were read. */
export interface Page {
  readonly records: StreamRecord[];
  readonly last: string;
}

/** The segments that are read at a time. */
const PAGE_SEGMENTS_MAX = 4;
/** A segment that is missing this often, although the head has not dropped it, is lost. */
const ATTEMPTS_MAX = 3;
/** The pause of a waiting reader after it has found the streams being restored or unavailable. */
const RETRY_MS = 250;

/**
 * Returns the next entries after a position, of which there are none only at the stream's end.
 *
 * @throws `HISTORY_GONE` if the next entry was dropped, unless `after` is `START`.
 */
export async function readPage(
  connection: StreamsConnection,
  stream: string,
  after: string,
): Promise<Page> {
  for (let attempts = 0, droppedBefore = START; attempts < ATTEMPTS_MAX; attempts++) {
    const head = await connection.query<HeadPage>(headKey(stream), { after });
    if (head === undefined) return { records: [], last: START };
    const { last, sealed, dropped, run } = head;
    if (after !== START && after < dropped) {
      const problem =
        "were dropped by retention, or removed. Omit after to start at the oldest one";
      throw historyGone(connection, problem);
    }
    // Retention has overtaken a reader that starts at the oldest entry. It stops at the head.
    if (dropped !== droppedBefore) [attempts, droppedBefore] = [0, dropped];
    const from = later(after, dropped);
    const records: StreamRecord[] = [];
    if (from < sealed) decodeSegments(await readSegments(connection, stream, from), from, records);
    else if (run) decodeRun(run, from, records);
    if (records.length > 0 || from >= last) return { records, last };
  }
  throw historyGone(
    connection,
    "are missing, as after an incomplete restore. Restore the streams again, or remove this one",
  );
}

async function readSegments(
  connection: StreamsConnection,
  stream: string,
  after: string,
): Promise<(string | undefined)[]> {
  // No position lies between `after` and this.
  const ends = await connection.listSegments(stream, `${after} `, PAGE_SEGMENTS_MAX);
  return Promise.all(
    ends.map((end) => connection.query<string>(["segment", stream, end], "value")),
  );
}

/**
 * Stops at a gap, since segments may be dropped while they are read. A position that a restore has
 * undone can have any number, so there is no gap before a segment that starts at or before `after`.
 */
function decodeSegments(
  runs: readonly (string | undefined)[],
  after: string,
  records: StreamRecord[],
): void {
  let number = numberOf(after);
  for (const run of runs) {
    if (run === undefined) return;
    if (firstNumberOf(run) > number + 1 && firstPositionOf(run) > after) return;
    number = decodeRun(run, after, records);
  }
}

function historyGone({ keyspace: { name } }: StreamsConnection, problem: string): RaftKVError {
  const message = `the next entries of a stream in keyspace ${name} ${problem}`;
  return new RaftKVError("HISTORY_GONE", message, { keyspace: name, outcome: "not applied" });
}

/** Like `readPage`, but it waits for an entry, also through failovers and restores. */
export async function awaitPage(
  connection: StreamsConnection,
  stream: string,
  after: string,
  signal: AbortSignal,
): Promise<Page> {
  const isAwaited = (answer: unknown) => {
    const head = answer as HeadSummary | undefined;
    return head !== undefined && head.last > (after === START ? head.dropped : after);
  };
  // Ends with an entry, the signal, or an error that waiting does not cure.
  for (;;) {
    try {
      await connection.keyspace.waitInBackground(headKey(stream), "summary", { signal, isAwaited });
      const page = await readPage(connection, stream, after);
      if (page.records.length > 0) return page;
    } catch (error) {
      if (signal.aborted || !isPassing(error)) throw error;
      await pause(RETRY_MS, signal);
    }
  }
}

function isPassing(error: unknown): boolean {
  const codes = ["NO_LEADER", "TIMEOUT", "OVERLOADED", "SHARD_BUSY"];
  return isRestoring(error) || (error instanceof RaftKVError && codes.includes(error.code));
}
