/** What the workloads of the parts have in common. Each has a side for raft-kv and one for Redis. */
import type { RaftKVFunctions } from "raft-kv";
import type { PackageLoader } from "../../contenders/peers.ts";
import type { Command, RedisClient } from "../../contenders/redis.ts";
import type { DataSet } from "../scenarios.ts";

export const TTL_MS = 3_600_000;

/** One process's use of a part. `text` is a new value of 100 bytes that starts with the key. */
export interface PartUser {
  /** Stores a key's data, before the first round. */
  fill?(key: string, text: string): Promise<unknown>;
  /** The timed operation. It rejects if its result is wrong. */
  operate(key: string, text: string): Promise<unknown>;
  /** Starts a worker for the jobs that the operations add. It runs until the process exits. */
  work?(onJob: () => void): void;
}

/** One process's connections to the primary of a replicated Redis. */
export interface Redis {
  readonly reader: RedisClient;
  /** Resolves once the command is on disk and a replica has it. */
  write(command: Command): Promise<unknown>;
  /** Loads a script, and returns its hash. */
  load(script: string): Promise<string>;
  readonly address: { readonly host: string; readonly port: number };
  readonly packages: PackageLoader;
}

/** `name` names the keyspace, or is the prefix of the keys. */
export interface Part {
  /** Whether members must open it for their clients, because it has the application's code. */
  readonly hasModel?: boolean;
  onRaftKv(kv: RaftKVFunctions, name: string, data: DataSet): Promise<PartUser>;
  onRedis(redis: Redis, name: string, data: DataSet): Promise<PartUser>;
}

/** Throws unless an operation on `key` had the right result. */
export function verify(isRight: boolean, key: string, result: unknown): void {
  if (!isRight) throw new Error(`an operation on ${key} returned ${JSON.stringify(result)}`);
}

let serial = 0;

/** A key that no process has used. Its place in the key order is that of `key`. */
export function unusedKey(key: string): string {
  return `${key}-${process.pid}-${serial++}`;
}
