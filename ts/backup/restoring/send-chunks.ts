/** Sends the chunks of a restore or an import concurrently, with backpressure. */
import { isLargeChunk } from "../../shard/protocol/scan.ts";
import type { EntryChunk } from "../ports.ts";

const CHUNKS_IN_FLIGHT_MAX = 4;

/** Options of `sendChunks`. */
export interface SendOptions<Chunk> {
  readonly signal?: AbortSignal | undefined;
  /** Whether a chunk has to wait for an earlier one that is in flight. */
  mustFollow?(chunk: Chunk, earlier: Chunk): boolean;
}

/** Stops at the first failure, and settles only once no chunk is in flight. */
export async function sendChunks<Chunk extends EntryChunk>(
  chunks: AsyncIterable<Chunk>,
  send: (chunk: Chunk) => Promise<void>,
  { signal, mustFollow }: SendOptions<Chunk>,
): Promise<void> {
  const inFlight = new Map<Chunk, Promise<void>>();
  const failures: unknown[] = [];
  try {
    for await (const chunk of chunks) {
      signal?.throwIfAborted();
      while (inFlight.size >= CHUNKS_IN_FLIGHT_MAX) await Promise.race(inFlight.values());
      for (const [earlier, sent] of inFlight) if (mustFollow?.(chunk, earlier)) await sent;
      if (failures.length > 0) break;
      const sent = send(chunk).catch((error: unknown) => void failures.push(error));
      inFlight.set(
        chunk,
        sent.finally(() => inFlight.delete(chunk)),
      );
      // Each large value takes several times its size in memory while it is in flight.
      if (isLargeChunk(chunk.entries)) await Promise.all(inFlight.values());
    }
  } finally {
    await Promise.all(inFlight.values());
  }
  if (failures.length > 0) throw failures[0];
}
