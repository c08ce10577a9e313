/** The test oracle for a native shard. */
import { writeKey } from "../../ts/base/codec/key.ts";
import { Reader, readByte, readVarint } from "../../ts/base/codec/reader.ts";
import { Writer } from "../../ts/base/codec/writer.ts";
import type { NativeShardInfo } from "../../ts/replica/addon/engine-types.ts";
import type { NativeShardSettings } from "../../ts/replica/addon/shard-descriptor.ts";
import {
  createStandaloneShard,
  type StandaloneShard,
} from "../../ts/replica/addon/standalone-shard.ts";
import { readCommitted } from "../../ts/shard/cache/committed.ts";
import { readApplyResult } from "../../ts/shard/format/entry.ts";
import { readLong } from "../../ts/shard/format/fields.ts";
import { alarmTimes } from "../../ts/shard/module/alarms.ts";
import type { Histories } from "./invariants/histories.ts";
import type { ExecutionChecker } from "./invariants/serial-execution.ts";
import type { Times } from "./invariants/time.ts";
import { type IdMap, idsOf } from "./mutating-module.ts";
import { GROUP, RANDOM_KEYS, RESULTS } from "./workloads/random.ts";
import { describe } from "./workloads/random-actions.ts";

const IDS_SECTION = 63;

interface TrackedKey {
  readonly name: string;
  readonly encoded: Buffer;
  readonly hash: number;
  /** The version last checked. */
  version: number;
}

/** State shared by all shards of a run. */
export interface OracleContext {
  /** All keys that clients use. */
  readonly keys: readonly string[];
  readonly histories: Histories;
  readonly executions: ExecutionChecker;
  readonly times: Times;
}

/** Applies each entry as it commits, outside any node, and checks the changed keys. */
export class NativeShardOracle {
  readonly group: number;
  readonly shard: StandaloneShard;
  /** Whether this is the consensus group rather than a keyspace shard. */
  readonly isGroup: boolean;
  standing: NativeShardInfo;
  private readonly keys: readonly TrackedKey[];
  private readonly surroundings: OracleContext;

  constructor(group: number, settings: NativeShardSettings, surroundings: OracleContext) {
    this.group = group;
    this.shard = createStandaloneShard(settings);
    this.standing = this.shard.info();
    this.surroundings = surroundings;
    this.isGroup = settings.keyspace === GROUP;
    const names = this.isGroup ? [GROUP] : [...surroundings.keys, ...RANDOM_KEYS];
    this.keys = names.map((name) => {
      const writer = new Writer(64);
      writeKey(writer, this.isGroup ? 0 : name);
      const [encoded, words] = [Buffer.from(writer.copy()), new Uint32Array(2)];
      this.shard.hashKey(encoded, words);
      return { name, encoded, hash: words[0] as number, version: 0 };
    });
  }

  /** Applies an entry and returns whether the shard's range or status changed. */
  apply(index: number, entry: Uint8Array): boolean {
    const { surroundings, standing: before, shard } = this;
    const bytes = Buffer.from(entry.buffer, entry.byteOffset, entry.length);
    const { commandsRanAt, sections } = readEntry(bytes);
    if (commandsRanAt !== null) surroundings.times.passed(this.group, commandsRanAt);
    const { effects } = readApplyResult(shard.apply(index, entry));
    for (const section of sections.filter((_, at) => !effects.has(at))) {
      for (const [, run] of section.matchAll(RESULTS))
        surroundings.executions.recordCommit(Number(run));
    }
    this.standing = shard.info();
    const { start, end, status } = this.standing;
    const isOther = start !== before.start || end !== before.end || status !== before.status;
    for (const key of this.keys) {
      // Otherwise a key can only have changed if the entry contains it.
      const isNamed = isOther || bytes.includes(key.encoded);
      // A key that one entry both changes and hands off is still readable afterwards.
      if (isNamed && (isWithin(key, this.standing) || isWithin(key, before))) this.checkKey(key);
    }
    return isOther;
  }

  private checkKey(key: TrackedKey): void {
    const { shard, group, surroundings } = this;
    const version = shard.findRecord(key.encoded)?.readDoubleLE(0) ?? 0;
    if (version === key.version && version !== 0) return;
    key.version = version;
    const findRecord = (_group: number, encoded: Uint8Array) => shard.findRecord(encoded);
    const engine = {
      findRecord,
      tryFindRecord: findRecord,
      findChunks: (_group: number, encoded: Uint8Array, numbers: readonly number[]) =>
        shard.findChunks(encoded, [...numbers]),
    };
    const { value, size, ends, alarms } = readCommitted(engine, group, key.encoded);
    if (surroundings.keys.includes(key.name)) {
      surroundings.histories.follow(key.name, idsOf(value as IdMap | undefined));
      return;
    }
    const held = this.isGroup ? (value as unknown[] | undefined)?.[0] : value;
    const stage = { value: describe(held), size, ends, alarms: { ...alarmTimes(alarms) } };
    surroundings.executions.checkState(key.name, stage, this.standing.time);
  }
}

function isWithin({ hash }: TrackedKey, { start, end }: NativeShardInfo): boolean {
  return hash >= start && hash < end;
}

/** The time that an entry's commands saw, `null` if it has none, and its sections as texts. */
function readEntry(entry: Buffer): { commandsRanAt: number | null; sections: string[] } {
  const reader = new Reader(entry);
  readByte(reader);
  readLong(reader);
  const now = readLong(reader);
  const sessions = readVarint(reader);
  for (let left = 3 * sessions; left > 0; left--) readLong(reader);
  const sections: string[] = [];
  while (reader.at < entry.length) {
    // Ids repeat the results of their mutation, and have no refusal of their own.
    const isIds = readVarint(reader) === IDS_SECTION;
    const length = readVarint(reader);
    sections.push(isIds ? "" : entry.toString("latin1", reader.at, reader.at + length));
    reader.at += length;
  }
  return { commandsRanAt: sessions === 0 ? null : now, sections };
}
