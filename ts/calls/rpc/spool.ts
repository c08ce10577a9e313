/** Streams payloads between nodes that are too large for one call. */
import { randomUUID } from "node:crypto";
import { RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { WRITER_BYTES_MAX } from "../../base/limits.ts";
import { callWithBackpressure } from "./large-calls.ts";
import type { NodeRpc, RpcMessage } from "./node-rpc.ts";

const CALL = {
  read: "spool.read",
  write: "spool.write",
  release: "spool.release",
} as const;

const CHUNK_BYTES = 2 * 1024 * 1024;
const CALL_TIMEOUT_MS = 10_000;
/** A payload that nobody touches for this long is dropped: its user has probably died. */
const IDLE_MS_MAX = 60_000;
const HELD_BYTES_MAX = 2 * WRITER_BYTES_MAX;
/** The slowest replication rate that timeouts allow for. */
const BYTES_PER_MS_MIN = 1024;

/** Refers to a payload in the spool of a node. */
export interface SpoolHandle {
  readonly node: number;
  readonly id: string;
  readonly length: number;
}

/** A slice of a payload that is being uploaded. */
export interface SpoolChunk {
  readonly id: string;
  /** Length of the whole payload. */
  readonly length: number;
  readonly offset: number;
  readonly bytes: Uint8Array;
}

interface Payload {
  readonly bytes: Uint8Array;
  filled: number;
  readonly timer: NodeJS.Timeout;
}

/** Extends a timeout by the time it may take to replicate a payload of this length. */
export function timeoutForPayload(timeoutMs: number, length: number): number {
  return timeoutMs + Math.floor(length / BYTES_PER_MS_MIN);
}

/**
 * Holds large payloads in memory while they move between nodes in chunks, so that a message can
 * carry a handle in their place. Nothing here is durable: a lost payload is a retryable error.
 */
export class Spool {
  private readonly calls: NodeRpc;
  private readonly node: number;
  private readonly payloads = new Map<string, Payload>();

  constructor(calls: NodeRpc, node: number) {
    this.calls = calls;
    this.node = node;
    calls.handle(CALL.read, ({ id, offset }) =>
      this.get(String(id)).subarray(Number(offset), Number(offset) + CHUNK_BYTES),
    );
    calls.handle(CALL.write, ({ chunk }) => this.write(chunk as SpoolChunk));
    calls.handle(CALL.release, ({ id }) => this.drop(String(id)));
  }

  /** Keeps a payload on this node for `download`. @throws `OVERLOADED` */
  hold(bytes: Uint8Array): SpoolHandle {
    const id = randomUUID();
    this.add(id, bytes, bytes.length);
    return { node: this.node, id, length: bytes.length };
  }

  /** Appends the next chunk of an upload. @throws `INVALID_ARGUMENT`, `OVERLOADED`, `NO_LEADER` */
  write({ id, length, offset, bytes }: SpoolChunk): void {
    if (!Number.isInteger(length) || length > WRITER_BYTES_MAX || offset + bytes.length > length) {
      const message = `a chunk must fit in its upload, whose length is at most ${WRITER_BYTES_MAX} bytes`;
      throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
    }
    if (offset === 0) this.add(id, new Uint8Array(length), 0);
    const payload = this.payloads.get(id);
    if (payload?.filled !== offset || payload.bytes.length !== length) throw interrupted();
    payload.bytes.set(bytes, offset);
    payload.filled += bytes.length;
    payload.timer.refresh();
  }

  /** The payload, if all of it is on this node. */
  find(id: string): Uint8Array | undefined {
    const payload = this.payloads.get(id);
    if (payload === undefined || payload.filled < payload.bytes.length) return undefined;
    payload.timer.refresh();
    return payload.bytes;
  }

  /** Removes a payload from this node and returns it. @throws `NO_LEADER` if it is not here */
  take(id: string): Uint8Array {
    const bytes = this.get(id);
    this.drop(id);
    return bytes;
  }

  /** Removes a payload from the node that holds it and returns it. */
  async download({ node, id, length }: SpoolHandle): Promise<Uint8Array> {
    if (node === this.node) return this.take(id);
    try {
      const bytes = new Uint8Array(length);
      for (let offset = 0; offset < length;) {
        const chunk = (await this.call(node, { type: CALL.read, id, offset })) as Uint8Array;
        if (chunk.length === 0) throw interrupted();
        bytes.set(chunk, offset);
        offset += chunk.length;
      }
      return bytes;
    } finally {
      this.release(node, id);
    }
  }

  /** Uploads a payload to a node, where it stays until `use` settles. */
  async withUpload<T>(
    node: number,
    payload: Uint8Array,
    use: (id: string) => Promise<T>,
  ): Promise<T> {
    const id = randomUUID();
    try {
      if (node === this.node) this.add(id, payload, payload.length);
      else
        for (const chunk of chunksOf(id, payload))
          await this.call(node, { type: CALL.write, chunk });
      return await use(id);
    } finally {
      this.release(node, id);
    }
  }

  /** Drops all payloads. */
  clear(): void {
    for (const id of this.payloads.keys()) this.drop(id);
  }

  private get(id: string): Uint8Array {
    const bytes = this.find(id);
    if (bytes === undefined) throw interrupted();
    return bytes;
  }

  private add(id: string, bytes: Uint8Array, filled: number): void {
    this.drop(id);
    let total = bytes.length;
    for (const payload of this.payloads.values()) total += payload.bytes.length;
    if (total > HELD_BYTES_MAX) {
      const message = "too many large values are in transit on this node; try again later";
      throw overloaded("transfer_bytes", message);
    }
    const timer = setTimeout(() => this.drop(id), IDLE_MS_MAX).unref();
    this.payloads.set(id, { bytes, filled, timer });
  }

  private drop(id: string): void {
    clearTimeout(this.payloads.get(id)?.timer);
    this.payloads.delete(id);
  }

  /** Best effort: the payload expires otherwise. */
  private release(node: number, id: string): void {
    if (node === this.node) this.drop(id);
    else this.call(node, { type: CALL.release, id }).catch(() => undefined);
  }

  private async call(node: number, message: RpcMessage): Promise<unknown> {
    try {
      return await callWithBackpressure(this.calls, node, message, CALL_TIMEOUT_MS);
    } catch (error) {
      // The other node is closing, and a new leader will take over.
      throw error instanceof RaftKVError && error.action === "reopen" ? interrupted() : error;
    }
  }
}

/** Slices a payload for upload. */
export function* chunksOf(id: string, payload: Uint8Array): Generator<SpoolChunk> {
  const { length } = payload;
  for (let offset = 0; offset < length; offset += CHUNK_BYTES) {
    yield { id, length, offset, bytes: payload.subarray(offset, offset + CHUNK_BYTES) };
  }
}

function interrupted(): RaftKVError {
  const message = "the transfer of a large value was interrupted; try again";
  return new RaftKVError("NO_LEADER", message, { outcome: "not applied" });
}
