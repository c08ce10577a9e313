/** Reads the keys of a Redis database as records for the store. */

import { isUtf8 } from "node:buffer";
import { RaftKVError } from "../../base/errors.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import type { ImportSource, RecordSink } from "./import.ts";
import { SIZE_DEFAULT } from "./record.ts";
import type { RedisCommand, RedisConnection } from "./redis-connection.ts";
import { findGaps } from "./redis-server.ts";

/** The page size of `SCAN`. */
const SCAN_KEYS = 1_000;
/** The approximate size of the values that are read in one round trip. One value may exceed it. */
const PIPELINE_BYTES_MAX: number = 4 * 1024 * 1024;
/** The assumed size of a value if the server refuses `MEMORY USAGE`, as some hosted ones do. */
const VALUE_BYTES_ASSUMED: number = 64 * 1024;
/** Replies of `PTTL` and `PEXPIRETIME`. */
const [NO_TTL, NO_KEY] = [-1, -2];

/** How the values of one Redis type are read and converted. */
interface RedisType {
  command(key: Buffer): RedisCommand;
  convert(reply: never): unknown;
}

/** Unordered types are sorted, so that a repeated import finds equal values. */
const TYPES = new Map<string, RedisType>([
  ["string", { command: (key) => ["GET", key], convert: textOrBytes }],
  ["hash", { command: (key) => ["HGETALL", key], convert: convertHash }],
  [
    "list",
    {
      command: (key) => ["LRANGE", key, "0", "-1"],
      convert: (items: Buffer[]) => items.map(textOrBytes),
    },
  ],
  [
    "set",
    {
      command: (key) => ["SMEMBERS", key],
      convert: (members: Buffer[]) => new Set(members.sort(Buffer.compare).map(textOrBytes)),
    },
  ],
  [
    "zset",
    { command: (key) => ["ZRANGE", key, "0", "-1", "WITHSCORES"], convert: convertSortedSet },
  ],
]);

/** Which keys are copied, and how. */
export interface RedisOptions {
  /** A glob pattern, as for `SCAN`. */
  readonly match: string | undefined;
  /** Whether a string that holds an integer becomes a number, which `store.increment` accepts. */
  readonly integers: boolean;
}

interface TypedKey {
  readonly key: Buffer;
  readonly type: RedisType;
}

/**
 * An import source that scans one database and never writes to it. Each value is read by one
 * command, but different keys are read at different times.
 */
export class RedisSource implements ImportSource {
  /** The number of keys that were not copied, by their type or another reason. */
  readonly skipped: Map<string, number> = new Map();
  /** Why the server may lack some of the database's keys, each with its remedy. */
  readonly gaps: Set<string> = new Set();
  private readonly redis: RedisConnection;
  private readonly options: RedisOptions;
  private keysScanned = 0;
  private keysTotal = 0;
  /** Redis 7 added `PEXPIRETIME`, whose answer is the same in every run. */
  private hasExpiryTimes = false;

  constructor(redis: RedisConnection, options: RedisOptions) {
    this.redis = redis;
    this.options = options;
  }

  get done(): number | undefined {
    const isKnown = this.keysTotal > 0 && this.options.match === undefined;
    return isKnown ? this.keysScanned / this.keysTotal : undefined;
  }

  async *readInto(sink: RecordSink): AsyncGenerator<void, void, undefined> {
    await this.inspectServer();
    const { match } = this.options;
    const filter = [...(match === undefined ? [] : ["MATCH", match]), "COUNT", String(SCAN_KEYS)];
    let cursor = "0";
    do {
      const [next, keys] = (await this.redis.call("SCAN", cursor, ...filter)) as [Buffer, Buffer[]];
      cursor = next.toString();
      this.keysScanned += keys.length;
      for (const group of await this.groupBySize(keys)) {
        await this.read(group, sink);
        yield;
      }
    } while (cursor !== "0");
    // A replica may have lost its primary during the scan.
    for (const gap of await findGaps(this.redis)) this.gaps.add(gap);
  }

  /** The server may refuse any of these commands. */
  private async inspectServer(): Promise<void> {
    for (const gap of await findGaps(this.redis)) this.gaps.add(gap);
    const [size, expiry] = await this.redis.pipeline([["DBSIZE"], ["PEXPIRETIME", ""]]);
    this.keysTotal = typeof size === "number" ? size : 0;
    this.hasExpiryTimes = typeof expiry === "number" || /^(Error: )?MOVED/.test(String(expiry));
  }

  private async groupBySize(keys: readonly Buffer[]): Promise<TypedKey[][]> {
    const describe = (key: Buffer) => [
      ["TYPE", key],
      ["MEMORY", "USAGE", key],
    ];
    const replies = await this.redis.pipeline(keys.flatMap(describe));
    const groups: TypedKey[][] = [];
    let bytes = Number.POSITIVE_INFINITY;
    for (const [at, key] of keys.entries()) {
      const [name, usage] = [replies[2 * at], replies[2 * at + 1]];
      if (name instanceof Error) throw this.redis.failure(name);
      const type = TYPES.get(String(name));
      if (type === undefined) {
        if (name !== "none") this.skip(`type ${name}`);
        continue;
      }
      const size = typeof usage === "number" ? usage : VALUE_BYTES_ASSUMED;
      if (bytes + size > PIPELINE_BYTES_MAX) {
        groups.push([]);
        bytes = 0;
      }
      groups.at(-1)?.push({ key, type });
      bytes += size;
    }
    return groups;
  }

  private async read(group: readonly TypedKey[], sink: RecordSink): Promise<void> {
    const expiryCommand = this.hasExpiryTimes ? "PEXPIRETIME" : "PTTL";
    const commands = group.flatMap(({ key, type }) => [type.command(key), [expiryCommand, key]]);
    const base = this.hasExpiryTimes ? 0 : Date.now();
    const replies = await this.redis.pipeline(commands);
    for (const [at, { key, type }] of group.entries()) {
      const [reply, expiry] = [replies[2 * at], replies[2 * at + 1]];
      if (reply instanceof Error && reply.message.startsWith("WRONGTYPE")) {
        this.skip("type changed during the import");
        continue;
      }
      for (const one of [reply, expiry]) if (one instanceof Error) throw this.redis.failure(one);
      // The key was deleted after the scan. Redis has no empty collections.
      if (expiry === NO_KEY || reply === null || (Array.isArray(reply) && reply.length === 0))
        continue;
      const converted = type.convert(reply as never);
      const value = this.options.integers ? toInteger(converted) : converted;
      const ends = expiry === NO_TTL ? 0 : base + Number(expiry);
      try {
        sink({ key: textOrBytes(key), value, ends, alarms: null, size: SIZE_DEFAULT });
      } catch (error) {
        const code = error instanceof RaftKVError ? error.code : undefined;
        if (code === "INVALID_KEY") this.skip("key too long");
        else if (code === "INVALID_ARGUMENT") {
          this.skip(
            `the value of ${describeKey(textOrBytes(key))} is too large; split it in Redis`,
          );
        } else throw error;
      }
    }
  }

  private skip(reason: string): void {
    this.skipped.set(reason, (this.skipped.get(reason) ?? 0) + 1);
  }
}

function textOrBytes(bytes: Buffer): string | Buffer {
  return isUtf8(bytes) ? bytes.toString() : bytes;
}

/** Only a conversion that can be reversed: "007" and integers beyond 2^53 stay strings. */
function toInteger(value: unknown): unknown {
  if (typeof value !== "string") return value;
  const number = Number(value);
  return Number.isSafeInteger(number) && String(number) === value ? number : value;
}

/** An object, or a Map if a field's name is binary. */
function convertHash(reply: Buffer[]): unknown {
  const fields = pairsOf(reply)
    .sort(([a], [b]) => Buffer.compare(a, b))
    .map(([name, value]) => [textOrBytes(name), textOrBytes(value)] as const);
  const isText = fields.every(([name]) => typeof name === "string");
  return isText ? Object.fromEntries(fields) : new Map(fields);
}

/** A Map from member to score, in rank order. */
function convertSortedSet(reply: Buffer[]): unknown {
  const scoreOf = (text: Buffer) => Number(text.toString().replace("inf", "Infinity"));
  return new Map(pairsOf(reply).map(([member, score]) => [textOrBytes(member), scoreOf(score)]));
}

function pairsOf(flat: readonly Buffer[]): [Buffer, Buffer][] {
  const pair = (_: unknown, at: number) => flat.slice(2 * at, 2 * at + 2) as [Buffer, Buffer];
  return Array.from({ length: flat.length / 2 }, pair);
}
