/**
 * Writes and reads legacy shard snapshots.
 *
 * Each piece holds a format version followed by records. A snapshot has one header, the parked
 * commands, the retained results of a handoff, the entries, and an end record with the entry count.
 * The header's ranges determine which entries are owned, frozen or buffered.
 */
import { Reader, readValue, Writer, writeValue } from "../../base/codec/index.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { RetainedResult, SessionMark, SnapshotWriter } from "../../replica/machine/machine.ts";
import {
  type PackedRetainedResult,
  packRetained,
  unpackRetained,
} from "../../replica/machine/result.ts";
import { readEntry, writeEntry } from "../protocol/entry-codec.ts";
import type { StatusImage } from "../protocol/status.ts";
import { ChangeLog } from "./change-log.ts";
import type { Entry } from "./hash-trie.ts";
import type { ParkedCommand } from "./parked-commands.ts";
import type { ShardState } from "./state.ts";
import { type EndedTransfer, type ShardStatus, statusImage } from "./status.ts";
import { Tally } from "./tally.ts";
import { StateView } from "./view.ts";

/** Bytes of state that a shard encodes at a time. */
const SNAPSHOT_PIECE_BYTES = 64 * 1024;

const FORMAT = 1;
const RECORD = { header: 1, entry: 2, parked: 3, result: 4, end: 5 } as const;

interface Header {
  readonly start: number;
  readonly end: number;
  readonly clock: number;
  readonly keys: number;
  readonly size: number;
  readonly status: StatusImage;
  readonly ended: EndedTransfer | null;
  readonly parkingClosed: boolean;
  readonly marks: readonly SessionMark[];
}

/** The state, excluding entries, parked commands and retained results. */
export function headerOf(state: ShardState): Header {
  const { start, end, clock, keys, size, status, ended, parking } = state;
  const marks = status.type === "handedOver" ? status.marks : [];
  const parkingClosed = parking.isClosed;
  const image = statusImage(status);
  return {
    start,
    end,
    clock,
    keys,
    size,
    status: status.type === "copying" ? { ...image, tally: state.tally(status).image() } : image,
    ended,
    parkingClosed,
    marks,
  };
}

/** Incrementally writes the state as of its construction, while commands continue. */
export class ShardSnapshotWriter implements SnapshotWriter {
  private readonly view: StateView;
  private readonly parked: readonly ParkedCommand[];
  private readonly results: readonly RetainedResult[];
  /** Full pieces that have not been requested yet. */
  private readonly pieces: Uint8Array[] = [];
  private readonly writer = new Writer();
  private entries = 0;
  private others = 0;
  private ended = false;

  constructor(state: ShardState) {
    this.parked = state.parking.list();
    this.results = state.status.type === "handedOver" ? state.status.results : [];
    this.startPiece();
    this.writeRecord(RECORD.header, headerOf(state));
    this.view = new StateView(state, (entry) => this.writeEntry(entry));
  }

  next(bytes: number): Uint8Array | null {
    const ready = this.pieces.shift();
    if (ready !== undefined) return ready;
    if (this.ended) return null;
    const isFull = () => this.writer.length >= bytes || this.pieces.length > 0;
    while (!isFull()) {
      if (this.writeOther() || this.view.walk(isFull)) continue;
      this.writeRecord(RECORD.end, this.entries);
      this.close();
      break;
    }
    return this.pieces.shift() ?? this.takePiece();
  }

  close(): void {
    this.ended = true;
    this.view.close();
  }

  /** Writes the next parked command or retry result, if one is left. */
  private writeOther(): boolean {
    const at = this.others++;
    const parked = this.parked[at];
    if (parked !== undefined) {
      this.writeRecord(RECORD.parked, { ...parked });
      return true;
    }
    const result = this.results[at - this.parked.length];
    if (result === undefined) return false;
    this.writeRecord(RECORD.result, packRetained(result));
    return true;
  }

  private writeEntry(entry: Entry): void {
    this.entries++;
    writeValue(this.writer, RECORD.entry);
    writeEntry(this.writer, entry);
    // Changing entries also arrive between `next` calls, so the size is bounded here.
    if (this.writer.length >= SNAPSHOT_PIECE_BYTES) this.pieces.push(this.takePiece());
  }

  private writeRecord(record: number, content: unknown): void {
    writeValue(this.writer, record);
    writeValue(this.writer, content);
  }

  private startPiece(): void {
    this.writer.reset();
    writeValue(this.writer, FORMAT);
  }

  private takePiece(): Uint8Array {
    const piece = this.writer.bytes.slice(0, this.writer.length);
    this.startPiece();
    return piece;
  }
}

/** Reads a snapshot into an empty state. */
export class ShardSnapshotReader {
  private readonly state: ShardState;
  private header: Header | null = null;
  private readonly results: RetainedResult[] = [];
  private entries = 0;
  private expected = -1;

  constructor(state: ShardState) {
    this.state = state;
  }

  read(piece: Uint8Array): void {
    const reader = new Reader(piece);
    const format = readValue(reader);
    if (format !== FORMAT) throw damaged(`it has format ${String(format)}, known is ${FORMAT}`);
    while (reader.at < piece.length) {
      const record = readValue(reader);
      if (record === RECORD.entry) {
        this.state.restoreEntry(readEntry(reader));
        this.entries++;
      } else {
        this.readOther(record, readValue(reader));
      }
    }
  }

  /** Completes the state after the last piece. */
  finish(): void {
    const { state, header } = this;
    if (header === null || this.expected !== this.entries) {
      throw damaged(`it holds ${this.entries} of ${this.expected} entries`);
    }
    state.own(header.start, header.end);
    state.clock = header.clock;
    state.keys = header.keys;
    state.size = header.size;
    state.ended = header.ended;
    state.parking.setClosed(header.parkingClosed);
    state.setStatus(statusOf(state, header, this.results));
  }

  private readOther(record: unknown, content: unknown): void {
    if (record === RECORD.header) this.header = content as Header;
    else if (record === RECORD.parked) this.state.parking.add(content as ParkedCommand);
    else if (record === RECORD.result)
      this.results.push(unpackRetained(content as PackedRetainedResult));
    else if (record === RECORD.end) this.expected = content as number;
    else throw damaged(`it holds a record of type ${String(record)}`);
  }
}

function statusOf(state: ShardState, header: Header, results: RetainedResult[]): ShardStatus {
  const {
    type,
    transfer = 0,
    start = 0,
    end = 0,
    peer = 0,
    since = 0,
    clock = 0,
    index = 0,
  } = header.status;
  const range = { start, end };
  const common = { transfer, ...range, tally: new Tally(header.status.tally) };
  switch (type) {
    case "uninitialised":
    case "serving":
      return { type };
    case "drained":
      return { type, transfer, to: peer };
    case "awaiting":
    case "extending": {
      const buffered = state.table.within(start, end);
      const tombstones = new Set(buffered.filter(({ value }) => value === undefined));
      const ordered = header.status.ordered === true;
      return { type, ...common, from: peer, tombstones, ordered };
    }
    default: {
      const changes = changesOf(state.table.within(start, end), since);
      if (type === "copying") return { type, transfer, ...range, to: peer, changes };
      return { type, ...common, to: peer, changes, clock, index, results, marks: header.marks };
    }
  }
}

/** Rebuilds the change log from the entries' versions; snapshots do not store it. */
function changesOf(entries: readonly Entry[], since: number): ChangeLog {
  const changes = new ChangeLog(since);
  const changed = entries.filter(({ version }) => version > since);
  for (const entry of changed.sort((a, b) => a.version - b.version)) {
    changes.record(entry, since);
    if (entry.value === undefined) changes.tombstoneCount++;
  }
  return changes;
}

function damaged(message: string): RaftKVError {
  return new RaftKVError("DATA_CORRUPTED", `a shard's snapshot cannot be read: ${message}`);
}
