/** Reads the status of all queues for metrics and the dashboard. */

import { RaftKVError } from "../../base/errors.ts";
import { within } from "../../base/flow/deadline.ts";
import type { AdminPorts } from "../ports.ts";
import type { QueueSource } from "./ports.ts";
import type { JobOutcomes, QueueStatus, QueueView } from "./types.ts";

/** Queues whose status is monitored. */
export const QUEUES_MONITORED_MAX = 1_000;

/** A queue's latest status. */
export interface QueueReading extends QueueView {
  /** The milliseconds since the read began. */
  readonly ageMs: number;
  /** That moment, by `performance.now()`. */
  readonly readAt: number;
  /** `undefined` if they could not be read. */
  readonly totals: JobOutcomes | undefined;
}

interface Entry {
  status: QueueStatus | null;
  error: string | null;
  totals: JobOutcomes | undefined;
  /** When the read that gave this result began, by `performance.now()`. */
  readAt: number;
  /** Set until the first result, and by a change that no read has seen yet. */
  isOutdated: boolean;
  pending: Promise<void> | undefined;
}

/**
 * Keeps the latest status of each queue. It has no timer and reads only on request, with at most
 * one read per queue in flight, so an unavailable shard neither blocks callers nor piles up calls.
 */
export class QueueMonitor {
  readonly source: QueueSource;
  private entries = new Map<string, Entry>();

  constructor(source: QueueSource) {
    this.source = source;
  }

  /**
   * Reads each queue whose status is older than `ageMsMax`, and waits at most `waitMs`. A queue that
   * takes longer keeps its previous status. Never rejects.
   */
  async read(waitMs: number, ageMsMax = 0): Promise<QueueReading[]> {
    const names = this.source.names().slice(0, QUEUES_MONITORED_MAX);
    const entries = new Map(names.map((name) => [name, this.entries.get(name) ?? newEntry()]));
    this.entries = entries;
    const reads = [...entries].flatMap(([name, entry]) => {
      if (entry.isOutdated || performance.now() - entry.readAt >= ageMsMax) {
        entry.pending ??= this.update(name, entry).finally(() => {
          entry.pending = undefined;
        });
      }
      return entry.pending ?? [];
    });
    if (reads.length > 0) await within(Promise.all(reads), waitMs, undefined);
    const now = performance.now();
    return [...entries].map(([keyspace, { status, error, totals, readAt }]) => {
      return { keyspace, status, error, totals, readAt, ageMs: now - readAt };
    });
  }

  /** Makes the next `read` fetch this queue's status, however recent it is. */
  invalidate(name: string): void {
    const entry = this.entries.get(name);
    if (entry !== undefined) entry.isOutdated = true;
  }

  private async update(name: string, entry: Entry): Promise<void> {
    const readAt = performance.now();
    entry.isOutdated = false;
    const readTotals = async () => this.source.open(name).totals();
    const [view, totals] = await Promise.all([
      readStatus(this.source, name),
      readTotals().catch(() => undefined),
    ]);
    Object.assign(entry, view, { totals, readAt });
  }
}

/** Reads one queue's status. A failure is reduced to its code, as its message may quote data. */
export async function readStatus(source: QueueSource, keyspace: string): Promise<QueueView> {
  try {
    const { waiting, delayed, active, dead, paused, oldestWaitingAge, limits } = await source
      .open(keyspace)
      .status();
    const status = {
      waiting,
      delayed,
      active,
      dead,
      paused,
      oldestWaitingAge,
      ...(limits && { limits }),
    };
    return { keyspace, status, error: null };
  } catch (error) {
    return {
      keyspace,
      status: null,
      error: error instanceof RaftKVError ? error.code : "INTERNAL",
    };
  }
}

function newEntry(): Entry {
  const readAt = performance.now();
  return {
    status: null,
    error: "TIMEOUT",
    totals: undefined,
    readAt,
    isOutdated: true,
    pending: undefined,
  };
}

/** `AdminPorts` with the queues, whose handles only the node's lifecycle can create. */
export interface QueuePorts extends AdminPorts {
  readonly queues: QueueMonitor;
}
