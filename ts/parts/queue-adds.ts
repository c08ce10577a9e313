/**
 * The jobs that a process adds to a queue. They go at once, until some find no room: then these and later ones
 * wait, and get it in call order. Many go together, or those that keep coming would never be caught up with.
 */
import { bytesOf, type NewJob, partsOf } from "./queue-job.ts";

/** What they are added through. */
export interface AddsPorts {
  /** Gives their numbers; `null`: there is no room, and none is given to later ones before one `isAgain`. */
  put(jobs: readonly NewJob[], isAgain: boolean): Promise<readonly number[] | null>;
  /** Makes some room; `false`: that cannot be done. */
  relieve(): Promise<boolean>;
  /** What is said then. */
  noRoom(): Error;
}

interface Call {
  readonly jobs: readonly NewJob[];
  readonly resolve: (numbers: readonly number[]) => void;
  readonly reject: (error: unknown) => void;
  /** Its last attempt. */
  sent?: Promise<void>;
}

/** About so much of what waits goes together: less than a page makes room for. */
const TOGETHER_BYTES = 256 * 1024;
const TOGETHER_CALLS_MAX = 2_000;

/** See the head of this file. */
export class Adds {
  private readonly ports: AddsPorts;
  /** The calls that are not settled, in their order. */
  private readonly open = new Set<Call>();
  private isHeld = false;

  constructor(ports: AddsPorts) {
    this.ports = ports;
  }

  /** Adds all of these jobs or none, and returns the number of each. */
  add(jobs: readonly NewJob[]): Promise<readonly number[]> {
    return new Promise((resolve, reject) => {
      const call: Call = { jobs, resolve, reject };
      this.open.add(call);
      if (!this.isHeld) call.sent = this.send(call, false);
    });
  }

  private async send(call: Call, isAgain: boolean): Promise<void> {
    try {
      const numbers = await this.ports.put(call.jobs, isAgain);
      if (numbers !== null) {
        this.open.delete(call);
        call.resolve(numbers);
      } else if (!this.isHeld) void this.workOff();
    } catch (error) {
      this.fail(call, error);
    }
  }

  private fail(call: Call, error: unknown): void {
    if (this.open.delete(call)) call.reject(error);
  }

  private async workOff(): Promise<void> {
    const { open } = this;
    this.isHeld = true;
    await Promise.all([...open].map(({ sent }) => sent));
    let calls = this.first();
    do {
      await this.sendWithRoom(calls).catch((error: unknown) => {
        for (const call of calls) this.fail(call, error);
      });
      calls = this.first();
    } while (calls.length < open.size);
    this.isHeld = false;
    for (const call of calls) call.sent = this.send(call, false);
  }

  private first(): Call[] {
    const calls: Call[] = [];
    let bytes = 0;
    for (const call of this.open) {
      for (const job of call.jobs) bytes += bytesOf(partsOf(job)[0]);
      if (calls.length === TOGETHER_CALLS_MAX || (calls.length > 0 && bytes > TOGETHER_BYTES))
        break;
      calls.push(call);
    }
    return calls;
  }

  /** @throws why those of them that are left get none */
  private async sendWithRoom(calls: readonly Call[]): Promise<void> {
    for (let left = calls, isLast = false; left.length > 0; ) {
      const [first] = left;
      // In the end each takes what room there is.
      await Promise.all(left.map((call) => this.send(call, isLast || call === first)));
      left = left.filter((call) => this.open.has(call));
      if (isLast) throw this.ports.noRoom();
      if (left[0] === first) isLast = !(await this.ports.relieve());
    }
  }
}
