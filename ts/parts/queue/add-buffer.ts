/** Backpressure for the jobs that a process adds to a queue. */
import { RaftKVError } from "../../node/core-api.ts";
import { bytesOfAll, type NewJob } from "./job.ts";

/** The dependencies of `AddBuffer`. */
export interface AddBufferPorts {
  /**
   * Returns the job numbers, or `null` if the queue is full. It stays so until an `isAgain` fits.
   */
  put(jobs: readonly NewJob[], isAgain: boolean): Promise<readonly number[] | null>;
  /** Runs `work` while no other process evicts or retries an add. */
  inTurn(work: () => Promise<void>): Promise<void>;
  /** Moves jobs out of the queue's head if it is full. Returns `false` if that cannot succeed. */
  makeRoom(): Promise<boolean>;
  /** Creates the error for a queue that stays full. */
  queueFullError(): Error;
}

interface Call {
  /** The call's sequence number. */
  readonly sequence: number;
  readonly jobs: readonly NewJob[];
  /** The bytes counted against the buffer limit, or 0 if it was sent immediately. */
  readonly heldBytes: number;
  readonly resolve: (numbers: readonly number[]) => void;
  readonly reject: (error: unknown) => void;
  /** The latest attempt. */
  sent?: Promise<void>;
}

/** Bounds of the adaptive batch size. It doubles while batches fit. */
const BATCH_BYTES_MIN = 256 * 1024;
const BATCH_BYTES_MAX = 8 * 1024 * 1024;
const BATCH_CALLS_MAX = 2_000;
const BUFFER_BYTES_MAX = 256 * 1024 * 1024;
/** New adds of other processes can take the room only once: a rejection makes them wait too. */
const ATTEMPTS_PER_TURN = 2;
const UNREACHABLE_CODES: ReadonlySet<string> = new Set(["NO_LEADER", "TIMEOUT"]);

/**
 * Sends adds immediately until the head rejects one. It then buffers them and retries in call order
 * as eviction frees space. Retries are batched, or the buffer could never catch up with new calls.
 */
export class AddBuffer {
  private readonly ports: AddBufferPorts;
  /** Unsettled calls, in order. */
  private readonly open = new Set<Call>();
  private calls = 0;
  private isBuffering = false;
  private heldBytes = 0;
  /** The error, if the last batch found the cluster unreachable. */
  private outage: RaftKVError | undefined;

  constructor(ports: AddBufferPorts) {
    this.ports = ports;
  }

  /** Adds the jobs atomically and returns their numbers. */
  add(jobs: readonly NewJob[]): Promise<readonly number[]> {
    return new Promise((resolve, reject) => {
      const heldBytes = this.isBuffering ? bytesOfAll(jobs) : 0;
      if (this.heldBytes + heldBytes > BUFFER_BYTES_MAX) throw bufferFullError();
      const call: Call = { sequence: this.calls++, jobs, heldBytes, resolve, reject };
      this.open.add(call);
      this.heldBytes += heldBytes;
      if (!this.isBuffering) call.sent = this.send(call, false);
    });
  }

  private async send(call: Call, isAgain: boolean): Promise<void> {
    try {
      const numbers = await this.ports.put(call.jobs, isAgain);
      if (numbers !== null) {
        this.close(call);
        call.resolve(numbers);
      } else if (!this.isBuffering) void this.drain();
    } catch (error) {
      this.fail([call], error);
    }
  }

  private close(call: Call): void {
    if (this.open.delete(call)) this.heldBytes -= call.heldBytes;
  }

  private fail(calls: readonly Call[], error: unknown): void {
    if (error instanceof RaftKVError && UNREACHABLE_CODES.has(error.code)) this.outage = error;
    for (const call of calls) {
      this.close(call);
      call.reject(error);
    }
  }

  private async drain(): Promise<void> {
    const { open } = this;
    this.isBuffering = true;
    await Promise.all([...open].map(({ sent }) => sent));
    let bytes = BATCH_BYTES_MIN;
    let calls = this.nextBatch(bytes);
    do {
      const waiting = this.calls;
      this.outage = undefined;
      const didFit = await this.sendBatch(calls).catch((error: unknown) =>
        this.fail(calls, notAdded(error)),
      );
      // These calls have waited a full command timeout and would otherwise fail one by one.
      if (this.outage !== undefined) this.fail(this.before(waiting), notAdded(this.outage));
      bytes = didFit ? Math.min(2 * bytes, BATCH_BYTES_MAX) : Math.max(bytes / 2, BATCH_BYTES_MIN);
      calls = this.nextBatch(bytes);
    } while (calls.length < open.size);
    this.isBuffering = false;
    for (const call of calls) call.sent = this.send(call, false);
  }

  private before(sequence: number): Call[] {
    return [...this.open].filter((call) => call.sequence < sequence);
  }

  private nextBatch(bytesMax: number): Call[] {
    const calls: Call[] = [];
    let bytes = 0;
    for (const call of this.open) {
      bytes += call.heldBytes || bytesOfAll(call.jobs);
      if (calls.length === BATCH_CALLS_MAX || (calls.length > 0 && bytes > bytesMax)) break;
      calls.push(call);
    }
    return calls;
  }

  /**
   * Sends calls, making room as needed. Returns whether they fit at once; throws if some never do.
   */
  private async sendBatch(calls: readonly Call[]): Promise<boolean> {
    const { ports, open } = this;
    let [left, attempts] = [calls, 0];
    const sendFirst = async (): Promise<void> => {
      const first = left[0] as Call;
      for (let more = ATTEMPTS_PER_TURN; more > 0 && open.has(first); more--, attempts++) {
        const mayFit = await ports.makeRoom();
        await Promise.all(left.map((call) => this.send(call, call === first)));
        left = left.filter((call) => open.has(call));
        if (!mayFit && open.has(first)) throw ports.queueFullError();
      }
    };
    while (left.length > 0) await ports.inTurn(sendFirst);
    return attempts === 1;
  }
}

/** Marks an error as "not applied": the failed command did not contain these jobs. */
export function notAdded(cause: unknown): unknown {
  if (!(cause instanceof RaftKVError) || cause.outcome === "not applied") return cause;
  const { code, action, keyspace } = cause;
  const message = `The jobs were not added: the queue failed with ${code} while they waited to enter it. See the cause.`;
  return new RaftKVError(code, message, { cause, action, keyspace, outcome: "not applied" });
}

function bufferFullError(): RaftKVError {
  const message = `${BUFFER_BYTES_MAX} bytes of jobs are waiting for space in the queue. Await earlier calls before adding more.`;
  return new RaftKVError("OVERLOADED", message, {
    budget: "queue_add_bytes",
    outcome: "not applied",
  });
}
