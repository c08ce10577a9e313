/**
 * How much of a range is asked for at a time. Small chunks hold callers up least. But each takes a way to the sender and
 * back, and busy callers write more than that meanwhile: so those of a copy that lasts grow, as long as they arrive soon.
 */
import {
  TRANSFER_ARRIVAL_MS,
  TRANSFER_CHUNK_BYTES,
  TRANSFER_CHUNK_BYTES_MAX,
  TRANSFER_FIRST_CHUNK_BYTES,
  TRANSFER_SHORT_MS,
} from "../limits.ts";

/** What it goes by. */
export interface ChunkSizePorts {
  elapsed(): number;
  /** Workflows that run side by side share what chunks may have. */
  directory(): { readonly workflows: { readonly size: number } };
}

/** A chunk that is asked for. */
export interface AskedChunk {
  readonly bytes: number;
  /** The receiver has taken it in. */
  arrived(): void;
}

/** See the head of this file. */
export class ChunkSize {
  private readonly ports: ChunkSizePorts;
  private readonly since: number;
  /** The first chunks are small: a process that never moved a range runs cold code for them. */
  private bytes: number = TRANSFER_FIRST_CHUNK_BYTES;

  /** For a copy that begins now. */
  constructor(ports: ChunkSizePorts) {
    this.ports = ports;
    this.since = ports.elapsed();
  }

  /** The chunk that is asked for now, of so many bytes at least. */
  next(least = 0): AskedChunk {
    const share = TRANSFER_CHUNK_BYTES_MAX / Math.max(1, this.ports.directory().workflows.size);
    const most = Math.max(share, TRANSFER_CHUNK_BYTES);
    const bytes = Math.floor(Math.min(Math.max(least, this.bytes), most));
    const asked = this.ports.elapsed();
    this.bytes = bytes < TRANSFER_CHUNK_BYTES ? 2 * bytes : bytes;
    return { bytes, arrived: () => this.arrived(bytes, asked) };
  }

  private arrived(bytes: number, asked: number): void {
    const now = this.ports.elapsed();
    if (now - asked > TRANSFER_ARRIVAL_MS) {
      this.bytes = Math.min(this.bytes, Math.max(bytes / 2, TRANSFER_CHUNK_BYTES));
    } else if (now - asked < TRANSFER_ARRIVAL_MS / 2 && now - this.since > TRANSFER_SHORT_MS) {
      this.bytes = Math.max(this.bytes, 2 * bytes);
    }
  }
}
