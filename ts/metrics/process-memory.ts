/**
 * The memory of the process. Node.js opens a file to find it, and throws where the process can open
 * no further one: just when somebody wants to know how the node stands.
 */

let last: NodeJS.MemoryUsage = { rss: 0, heapTotal: 0, heapUsed: 0, external: 0, arrayBuffers: 0 };

/** As `process.memoryUsage()`; where that fails, what was found last. */
export function memoryUsage(): NodeJS.MemoryUsage {
  try {
    last = process.memoryUsage();
  } catch {
    // An older figure is better than no report.
  }
  return last;
}

/** The same of `rss` alone, which is quicker; 0 if it was never found. */
export function residentBytes(): number {
  try {
    last = { ...last, rss: process.memoryUsage.rss() };
  } catch {
    // As above.
  }
  return last.rss;
}
