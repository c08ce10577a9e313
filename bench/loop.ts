/**
 * The closed-loop load generator of one process. Each client awaits one operation before
 * starting the next, and every latency is recorded.
 */
import { type Figures, figuresOf } from "./statistics.ts";

/** A measured operation. `turn` is its sequence number across all clients. */
export type Operation = (turn: number) => Promise<unknown>;

const LATENCIES_MAX = 8 * 1024 * 1024;
let latencies: Float64Array | undefined;

/** Starts each operation in its own event-loop callback, like a request handler. */
export function byRequest(operation: Operation): Operation {
  return (turn) => new Promise((resolve) => setImmediate(() => resolve(operation(turn))));
}

/** Runs `clients` loops over `operation` for about `seconds`. */
export async function runClients(
  clients: number,
  seconds: number,
  operation: Operation,
): Promise<Figures> {
  latencies ??= new Float64Array(LATENCIES_MAX);
  const sample = latencies;
  let turn = 0;
  let recorded = 0;
  const cpu = process.cpuUsage();
  const start = performance.now();
  const end = start + seconds * 1000;
  // Already-resolved promises, such as a local read's, starve timers. Each client therefore
  // checks the deadline with the timestamp that it takes for latency anyway.
  const client = async () => {
    let before = performance.now();
    while (before < end && recorded < LATENCIES_MAX) {
      await operation(turn++);
      const after = performance.now();
      sample[recorded++] = after - before;
      before = after;
    }
  };
  await Promise.all(Array.from({ length: clients }, client));
  const elapsed = performance.now() - start;
  const { user, system } = process.cpuUsage(cpu);
  return figuresOf(sample.subarray(0, Math.min(recorded, LATENCIES_MAX)), elapsed, user + system);
}

/** Runs `clients` loops over `operation` until `event` has settled. Returns the longest call in ms. */
export async function longestCall(
  clients: number,
  operation: Operation,
  event: () => Promise<unknown>,
): Promise<number> {
  let [turn, longest, isOver] = [0, 0, false];
  const client = async () => {
    while (!isOver) {
      const before = performance.now();
      await operation(turn++);
      longest = Math.max(longest, performance.now() - before);
    }
  };
  const loops = Array.from({ length: clients }, client);
  try {
    await Promise.race([event(), ...loops]);
  } finally {
    isOver = true;
  }
  await Promise.all(loops);
  return longest;
}
