/**
 * Reads process memory without throwing. Node.js opens a file for this, which fails when file
 * descriptors are exhausted, just when diagnostics are needed.
 */

let last: NodeJS.MemoryUsage = { rss: 0, heapTotal: 0, heapUsed: 0, external: 0, arrayBuffers: 0 };

/** `process.memoryUsage()`, or the last known value if that fails. */
export function memoryUsage(): NodeJS.MemoryUsage {
  try {
    last = process.memoryUsage();
  } catch {
    // A stale value is better than no report.
  }
  return last;
}

/** A cheaper variant for `rss` only. Returns 0 if it has never been read. */
export function residentBytes(): number {
  try {
    last = { ...last, rss: process.memoryUsage.rss() };
  } catch {
    // As above.
  }
  return last.rss;
}
