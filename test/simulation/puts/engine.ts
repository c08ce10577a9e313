/** A simulated engine that applies puts, as docs/internals/puts.md describes. */
import { Reader, readVarint } from "../../../ts/base/codec/reader.ts";
import { writeBytes, writeVarint } from "../../../ts/base/codec/writer.ts";
import {
  BATCH,
  ENTRY,
  EVENT_TYPE,
  FLAG_PUT,
  FLAG_STAMP,
  KEY_LENGTH_MASK,
  PUT,
  RECORD,
} from "../../../ts/replica/addon/frames.ts";
import { type EntrySession, EntryWriter, readAnswer } from "../../../ts/shard/format/entry.ts";
import { writeLong, writeSized } from "../../../ts/shard/format/fields.ts";
import { event, long } from "../../unit/replica/host/support.ts";
import { SimulatedEngine } from "../engine.ts";
import { recordsOf, type SubmittedRecord } from "../frames.ts";
import type { Outcome } from "../group.ts";
import type { ProposedPart, RunResult } from "../native-shard-engine.ts";
import type { OpenShard } from "../open-shard.ts";

const PUT_SECTION = 65;
/** The kind of item in an apply result that has a section's answers. */
const REFUSED_ITEM = 1;
/** How long a round may wait before it is proposed. */
const ROUND_WAIT_MS_MAX = 1;
/** How long an entry of the host may wait. It never overtakes a round. */
const ENTRY_WAIT_MS_MAX = 10;
/** How often and how long the host is too busy for its events, while its callers go on. */
const BUSY = { probability: 0.3, msMax: 12 };
/** How long a lookup's result may take to reach the host. */
const RESULT_MS_MAX = 8;

const NOTHING = new Uint8Array(0);

/** An entry of one sender's commands. */
interface Arrival {
  readonly entry: Uint8Array;
  readonly batch: number;
  readonly follows: number;
  readonly session: EntrySession;
  readonly records: readonly SubmittedRecord[];
  readonly wantsResults: boolean;
  over(result: RunResult): void;
}

/** One sender on one shard. It has at most one round, for which its later entries wait. */
interface Sender {
  lastBatch: number;
  lastHostBatch: number;
  hasRound: boolean;
  readonly waiting: Arrival[];
  /** By key, its highest request that went to the host. The empty key stands for all. */
  readonly withHost: Map<string, number>;
}

interface ShardPuts {
  isAllowed: boolean;
  /** The index of the last round that was reported to the host. */
  reported: number;
  readonly senders: Map<string, Sender>;
  /** By log index, what to do once a committed round is applied. */
  readonly committed: Map<number, (result: Uint8Array) => void>;
}

/**
 * Its sequencer is coarser than the real one, whose guards `crates/simulation` covers. This engine
 * exists for the guards in the host, so it widens the races between puts and the host's work.
 */
export class PutEngine extends SimulatedEngine {
  /** The number of puts that it has applied as a leader. */
  puts = 0;
  private readonly byShard = new Map<number, ShardPuts>();
  private isBusy = false;
  /** When the last entry of the host enters the log. */
  private proposedAt = 0;

  override allowPuts(group: number, isAllowed: boolean): number {
    const puts = this.putsOf(group);
    puts.isAllowed = isAllowed;
    return [...puts.senders.values()].some((it) => it.hasRound) ? Infinity : puts.reported;
  }

  override run(
    group: number,
    entry: Uint8Array,
    follows: number,
    wantsResults: boolean,
    over: Arrival["over"],
  ): void {
    const arrival = { ...readEntry(entry), entry, follows, wantsResults, over };
    const { senders } = this.putsOf(group);
    const name = `${arrival.session.node}.${arrival.session.incarnation}`;
    const sender: Sender = senders.get(name) ?? {
      ...{ lastBatch: 0, lastHostBatch: 0, hasRound: false },
      ...{ waiting: [], withHost: new Map() },
    };
    senders.set(name, sender);
    if (follows !== 0 && follows !== sender.lastBatch) {
      over({ outcome: "notRun", results: NOTHING });
      return;
    }
    sender.lastBatch = arrival.batch;
    sender.waiting.push(arrival);
    this.advance(group, sender);
  }

  protected override proposeParts(parts: readonly ProposedPart[]): void {
    const { time } = this.world;
    const due = time.now + time.between(ROUND_WAIT_MS_MAX, ENTRY_WAIT_MS_MAX);
    this.proposedAt = Math.max(due, this.proposedAt + 0.001);
    time.schedule(this.owner, this.proposedAt - time.now, () => super.proposeParts(parts));
  }

  /** A put that arrives during this wait pauses puts, so that none could overtake the result. */
  override async fetchRecord(): Promise<undefined> {
    await this.world.time.pause(this.owner, 0);
  }

  override async findRecords(group: number, keys: Uint8Array): Promise<Buffer> {
    const found = await super.findRecords(group, keys);
    const { time } = this.world;
    await time.pause(this.owner, time.between(0, RESULT_MS_MAX));
    return found;
  }

  protected override deliver(): void {
    const { time } = this.world;
    this.isBusy = !this.isBusy && time.chance(BUSY.probability);
    if (this.isBusy) time.schedule(this.owner, time.between(0, BUSY.msMax), () => this.deliver());
    else super.deliver();
  }

  protected override apply(shard: OpenShard, index: number, entry: Uint8Array): void {
    const { committed } = this.putsOf(shard.id);
    const applied = committed.get(index);
    committed.delete(index);
    if (applied === undefined) super.apply(shard, index, entry);
    else applied(shard.state.apply(index, entry));
  }

  private putsOf(group: number): ShardPuts {
    const puts = { isAllowed: false, reported: 0, senders: new Map(), committed: new Map() };
    if (!this.byShard.has(group)) this.byShard.set(group, puts);
    return this.byShard.get(group)!;
  }

  private advance(group: number, sender: Sender): void {
    const { time } = this.world;
    while (!sender.hasRound && sender.waiting.length > 0) {
      const arrival = sender.waiting.shift()!;
      if (arrival.follows === 0) sender.lastHostBatch = 0;
      sender.hasRound = this.takesAsPuts(group, sender, arrival);
      if (sender.hasRound) {
        const propose = () => this.proposeRound(group, sender, arrival);
        time.schedule(this.owner, time.between(0, ROUND_WAIT_MS_MAX), propose);
        return;
      }
      for (const { key, request } of arrival.records)
        sender.withHost.set(`${key}`, Math.max(request, sender.withHost.get(`${key}`) ?? 0));
      const follows = sender.lastHostBatch;
      sender.lastHostBatch = arrival.batch;
      super.run(group, arrival.entry, follows, arrival.wantsResults, arrival.over);
    }
  }

  private takesAsPuts(group: number, { withHost }: Sender, arrival: Arrival): boolean {
    const isWithHost = (key: string) => (withHost.get(key) ?? -1) >= arrival.session.acknowledged;
    const log = this.world.groupOf(group);
    return (
      this.putsOf(group).isAllowed &&
      log !== undefined &&
      this.leads(log) &&
      this.shards.get(group)?.state.info().status === "serving" &&
      !isWithHost("") &&
      arrival.records.every((record) => isPut(record) && !isWithHost(`${record.key}`))
    );
  }

  private proposeRound(group: number, sender: Sender, arrival: Arrival): void {
    const puts = this.putsOf(group);
    const end = (result: RunResult) => {
      sender.hasRound = false;
      arrival.over(result);
      this.advance(group, sender);
    };
    const fail = () => {
      const refused = sender.waiting.splice(0);
      sender.lastBatch = 0;
      end({ outcome: "unknown", results: NOTHING });
      for (const { over } of refused) over({ outcome: "notRun", results: NOTHING });
    };
    const log = this.world.groupOf(group);
    if (log?.leader !== this.node) {
      fail();
      return;
    }
    const entry = encodePuts(this.node, Math.floor(this.groupTime(group)), arrival);
    const done = (outcome: Outcome, index: number) => {
      if (outcome !== "applied") return fail();
      puts.committed.set(index, (result) => {
        puts.reported = index;
        this.puts += arrival.records.length;
        this.publishCommitIndex(log, index);
        const local = arrival.session.node === this.node ? arrival.records.length : 0;
        const keys = listKeys(arrival);
        const words = [...long(index), entry.length, local, keys.length];
        this.push(event(EVENT_TYPE.putsApplied, group, words, keys));
        const answers = encodeAnswers(arrival, result);
        const putAnswers = event(EVENT_TYPE.putAnswers, group, [answers.length], answers);
        end({ outcome: "done", results: NOTHING, putAnswers });
      });
    };
    log.append(entry, done, group);
  }
}

function viewOf({ buffer, byteOffset, length }: Uint8Array): Buffer {
  return Buffer.from(buffer, byteOffset, length);
}

function readEntry(entry: Uint8Array): Pick<Arrival, "batch" | "session" | "records"> {
  const bytes = viewOf(entry);
  const longAt = (at: number) => Number(bytes.readBigUInt64LE(at));
  const records: SubmittedRecord[] = [];
  let acknowledged = 0;
  for (let at: number = ENTRY.headerBytes; at < bytes.length; at += bytes.readUInt32LE(at)) {
    const batch = entry.subarray(at + BATCH.headerBytes, at + bytes.readUInt32LE(at));
    acknowledged = longAt(at + 4 * BATCH.acknowledged);
    records.push(...recordsOf(batch, batch.length, acknowledged));
  }
  const first = (word: number) => ENTRY.headerBytes + 4 * word;
  const node = longAt(first(BATCH.node));
  const incarnation = bytes.readUInt32LE(first(BATCH.incarnation));
  const session = { node, incarnation, acknowledged, position: 0 };
  return { batch: longAt(first(BATCH.number)), session, records };
}

function flagsOf({ bytes }: SubmittedRecord): number {
  return viewOf(bytes).readUInt32LE(4 * RECORD.key) & ~KEY_LENGTH_MASK;
}

function isPut(record: SubmittedRecord): boolean {
  return (flagsOf(record) & ~FLAG_STAMP) === FLAG_PUT;
}

function readPut(record: SubmittedRecord) {
  const bytes = viewOf(record.bytes);
  const hasStamp = (flagsOf(record) & FLAG_STAMP) !== 0;
  const end = bytes.length - (hasStamp ? 4 : 0);
  const word = (at: number) => bytes.readUInt32LE(end - PUT.trailerBytes + 4 * at);
  const start = RECORD.headerBytes + record.key.length + (word(PUT.offset) % PUT.ifAbsent);
  if (word(PUT.ttl) !== 0) throw new Error("the simulated engine has no puts with a TTL");
  return {
    stamp: hasStamp ? bytes.readUInt32LE(end) : 0,
    ifAbsent: word(PUT.offset) >= PUT.ifAbsent,
    value: bytes.subarray(start, start + word(PUT.length)),
  };
}

function encodePuts(leader: number, now: number, { session, records }: Arrival): Uint8Array {
  const writer = new EntryWriter();
  const stamps = records.map((record) => readPut(record).stamp);
  writer.begin(leader, now, [session]);
  writer.addStamps([{ lowestStamp: Math.min(...stamps), highestStamp: Math.max(...stamps) }]);
  for (const record of records) {
    const { ifAbsent, value } = readPut(record);
    writer.addSection(PUT_SECTION, (content) => {
      writeSized(content, record.key);
      writeVarint(content, session.position);
      writeLong(content, record.request);
      writeVarint(content, Number(ifAbsent));
      writeVarint(content, 0);
      writeBytes(content, value);
    });
  }
  let entry = NOTHING;
  const propose = (_group: number, _number: number, bytes: Uint8Array, length: number) => {
    entry = bytes.slice(0, length);
  };
  writer.propose({ propose }, 0, 0);
  return entry;
}

/** The data of the event "puts applied". */
function listKeys({ records }: Arrival): Buffer {
  const items = records.map(({ bytes, key }) => {
    const header = Buffer.alloc(16);
    header.writeUInt32LE(viewOf(bytes).readUInt32LE(4 * RECORD.hash));
    header.writeUInt32LE(key.length, 4);
    return [header, key];
  });
  return Buffer.concat(items.flat());
}

/** The data of the event "put answers", given the round's apply result. */
function encodeAnswers({ records }: Arrival, result: Uint8Array): Buffer {
  const answers = new Map<number, Uint8Array>();
  for (const reader = new Reader(result); reader.at < result.length;) {
    if (readVarint(reader) !== REFUSED_ITEM) throw new Error("a round has an unexpected effect");
    const [section] = [readVarint(reader), readVarint(reader)];
    const start = reader.at;
    readAnswer(reader);
    answers.set(section, result.subarray(start, reader.at));
  }
  // The first section holds the stamps.
  const items = records.map(({ request }, at) => [
    new Uint8Array(Float64Array.of(request).buffer),
    answers.get(at + 1) ?? Uint8Array.of(PUT.accepted),
  ]);
  return Buffer.concat(items.flat());
}
