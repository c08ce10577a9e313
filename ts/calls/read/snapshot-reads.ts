/** Sends the reads of a snapshot to the nodes that have its views. */
import { RaftKVError } from "../../base/errors.ts";
import { atTickEnd } from "../../base/flow/scheduler.ts";
import { ANSWER_BYTES, SNAPSHOT_IDLE_MS_MAX } from "../../base/limits.ts";
import type { Result } from "../../replica/machine/machine.ts";
import { type PackedAnswer, unpackAnswer } from "../../replica/machine/result.ts";

/** The RPCs of snapshots. All are open to clients. */
export const SNAPSHOT_CALL = {
  open: "snapshot.open",
  read: "snapshot.read",
  renew: "snapshot.renew",
  release: "snapshot.release",
} as const;

/** The longest that a snapshot may last. */
export const SNAPSHOT_MS_MAX = 3_600_000;
/** Reads in one RPC. */
export const SNAPSHOT_READS_PER_CALL_MAX = 256;
/** RPCs in flight from one process to one node. Further reads wait, and share the next ones. */
const CALLS_IN_FLIGHT_MAX = 4;

/** The ID of a snapshot, one of its groups, and an encoded `ShardRead`. */
export type SnapshotRead = readonly [id: string, group: number, request: Uint8Array];

/** The reply to a read: its result, or why the node no longer has the view. */
export type SnapshotAnswer = PackedAnswer | "gone" | "too large";

/** Sends one RPC. The reply answers at least the first read, and the others in order. */
export type SendReads = (reads: SnapshotRead[], timeoutMs: number) => Promise<SnapshotAnswer[]>;

interface QueuedRead {
  readonly read: SnapshotRead;
  readonly timeoutMs: number;
  resolve(answer: SnapshotAnswer): void;
  reject(error: unknown): void;
}

/** Batches the reads of all of a process's snapshots for one node. */
export class SnapshotReadQueue {
  private readonly send: SendReads;
  private readonly queued: QueuedRead[] = [];
  private inFlight = 0;
  private isScheduled = false;

  constructor(send: SendReads) {
    this.send = send;
  }

  /** @throws `NO_LEADER` if the view is lost; `SNAPSHOT_EXPIRED` if it grew too large */
  async read(read: SnapshotRead, timeoutMs: number): Promise<Result> {
    const answer = await new Promise<SnapshotAnswer>((resolve, reject) => {
      this.queued.push({ read, timeoutMs, resolve, reject });
      if (!this.isScheduled) atTickEnd(() => this.flush());
      this.isScheduled = true;
    });
    if (answer === "gone") throw viewLost();
    if (answer === "too large") throw viewTooLarge();
    return unpackAnswer(answer);
  }

  private flush(): void {
    this.isScheduled = false;
    while (this.queued.length > 0 && this.inFlight < CALLS_IN_FLIGHT_MAX) void this.sendNext();
  }

  private async sendNext(): Promise<void> {
    const { queued } = this;
    let [count, bytes] = [0, 0];
    while (count < Math.min(queued.length, SNAPSHOT_READS_PER_CALL_MAX) && bytes < ANSWER_BYTES)
      bytes += (queued[count++] as QueuedRead).read[2].length;
    const batch = queued.splice(0, count);
    const reads = batch.map(({ read }) => read);
    this.inFlight++;
    try {
      // Callers apply their own timeouts. This one decides that the node, and its views, are lost.
      const timeoutMs = Math.max(SNAPSHOT_IDLE_MS_MAX, ...batch.map((it) => it.timeoutMs));
      const answers = await this.send(reads, timeoutMs);
      for (const [at, answer] of answers.entries()) batch[at]?.resolve(answer);
      queued.unshift(...batch.slice(answers.length));
    } catch (error) {
      // The waiting reads fail too, or each batch would take its own timeout to do so.
      for (const { reject } of [...batch, ...queued.splice(0)]) reject(error);
    }
    this.inFlight--;
    this.flush();
  }
}

/** The error for a view that its node has lost. */
export function viewLost(cause?: unknown): RaftKVError {
  const message =
    "a member that held part of the snapshot has failed or lost its connection. Try again later";
  return new RaftKVError("NO_LEADER", message, { cause, outcome: "not applied" });
}

function viewTooLarge(): RaftKVError {
  const message =
    "the snapshot was ended because the values that were overwritten since its start took more than " +
    "half of a member's memory option. Finish the callback sooner, name fewer keyspaces, or raise memory";
  return new RaftKVError("SNAPSHOT_EXPIRED", message);
}
