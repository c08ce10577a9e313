/** A caller's side of a recall; see `recall.ts`. */
import { HEAD_KEY } from "./archive/keys.ts";
import type { Cancellations } from "./cancellations.ts";
import type { QueueConnection } from "./connection.ts";
import type { HeadView } from "./head-queries.ts";
import type { RecallRequest } from "./recall.ts";

/** A worker starts no prefetched job after holding it for this long. */
export const PREFETCH_TIMEOUT_MS = 100;
/** How long a recall waits for a worker that may have crashed, unless it has asked for more. */
export const RECALL_TIMEOUT_MS = 2_000;

/** Recalls prefetched jobs. Concurrent callers share a recall. */
export class Recaller {
  private readonly connection: QueueConnection;
  private readonly cancellations: Cancellations;
  private running: Promise<unknown> = Promise.resolve();
  /** The recall that starts after the running one. */
  private next: Promise<void> | undefined;

  constructor(connection: QueueConnection, cancellations: Cancellations) {
    this.connection = connection;
    this.cancellations = cancellations;
  }

  /** Resolves once every job that is leased now has started, or will not start under that lease. */
  recall(): Promise<void> {
    if (this.next === undefined) {
      this.next = this.running.then(() => {
        this.next = undefined;
        return this.run();
      });
      this.running = this.next.catch(() => {});
    }
    return this.next;
  }

  private async run(): Promise<void> {
    const token = await this.request("start");
    if (token === 0) return;
    const since = performance.now();
    const interval = (view: unknown) => {
      const timeout = Math.max(
        RECALL_TIMEOUT_MS,
        (view as HeadView | undefined)?.slowestStart ?? 0,
      );
      return since + timeout - performance.now();
    };
    const isOpen = (view: unknown) => (view as HeadView | undefined)?.hasUnconfirmed === true;
    await this.cancellations.announce();
    const view = await this.connection.keyspace.waitFor(
      HEAD_KEY,
      { view: "recall", token, dead: 0 },
      (answer) => !isOpen(answer) || interval(answer) <= 0,
      { interval },
    );
    // Later controls need not wait for the same workers again.
    if (isOpen(view)) await this.request({ givesUpOn: token });
  }

  private request(recall: RecallRequest): Promise<number> {
    return this.connection.command({ type: "expire", recall });
  }
}
