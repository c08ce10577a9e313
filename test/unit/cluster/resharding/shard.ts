/** A shard with its log, without an engine, for tests of range transfer. */
import { encodeValue, keyIdentity, Writer, writeKey } from "../../../../ts/base/codec/index.ts";
import type { NativeShardInfo } from "../../../../ts/replica/addon/engine-types.ts";
import {
  createStandaloneShard,
  type StandaloneShard,
} from "../../../../ts/replica/addon/standalone-shard.ts";
import {
  EncodedResult,
  PARKED,
  type Refusal,
  type Result,
} from "../../../../ts/replica/machine/machine.ts";
import { type Committed, committedOf } from "../../../../ts/shard/cache/committed.ts";
import {
  type Answer,
  type ApplyResult,
  AWAITS_TRANSFER,
  type EntrySession,
  EntryWriter,
  RUN_AGAIN,
  readApplyResult,
  type StepCommand,
} from "../../../../ts/shard/format/entry.ts";
import { statusImageOf } from "../../../../ts/shard/leader/shard-status.ts";
import { RangeCopy } from "../../../../ts/shard/leader/transfer/range-copy.ts";
import type { CommandContext, ValuePerKey } from "../../../../ts/shard/module/module.ts";
import type {
  ShardCommand,
  ShardRead,
  ShardReadReply,
  ShardReply,
  StatusReply,
} from "../../../../ts/shard/protocol/requests.ts";
import type { HashRange } from "../../../../ts/shard/protocol/status.ts";

export const KEYSPACE = "ks";

/** One attempt of a command. */
export interface Attempt {
  /** The caller's node. */
  readonly node: number;
  readonly request: number;
  readonly acknowledged: number;
  readonly isRetry: boolean;
  readonly key: string;
  readonly argument: unknown;
}

export type Answered = Result | typeof PARKED;

/** What the shards of one simulated node share. */
export interface Surroundings {
  readonly module: ValuePerKey;
  /** Called when a command takes effect. */
  committed?(key: string, argument: unknown): void;
  /** The time of new entries. */
  now(): number;
}

/** A native or legacy shard, as callers and the executor see it. */
export interface TestShard {
  /** The answers to commands that are no longer parked. Callers take theirs out. */
  readonly released: { readonly request: number; readonly result: Result }[];
  readonly logLength: number;
  /** The load since it was last reset. */
  load: number;
  send(attempt: Attempt): Answered;
  /** Learns from another command of the node that it has acknowledged the earlier requests. */
  acknowledge(node: number, below: number): void;
  tell(step: ShardCommand): ShardReply | Refusal;
  read(read: ShardRead): ShardReadReply | Refusal;
  status(): StatusReply;
  /** The value of a key that the shard owns. */
  get(key: string): unknown;
  /** Equal for replicas in equal states. */
  digest(): string;
  /** Takes a snapshot, from which the result makes any number of replicas. */
  cloner(): (surroundings: Surroundings) => TestShard;
  /** Applies the entries that another replica has beyond this one's. */
  catchUp(leader: this): void;
}

/** Creates a shard that owns a range, or nothing. */
export type CreateShard = (
  group: number,
  range: HashRange | null,
  surroundings: Surroundings,
) => TestShard;

interface HashedKey {
  readonly encoded: Uint8Array;
  readonly hash: number;
  readonly fingerprint: number;
}

const hashedKeys = new Map<string, HashedKey>();

/** A key's encoding, and its hashes in `KEYSPACE`. */
export function hashed(key: string): HashedKey {
  let known = hashedKeys.get(key);
  if (known === undefined) {
    const [writer, words] = [new Writer(64), new Uint32Array(2)];
    writeKey(writer, key);
    const encoded = writer.copy();
    createStandaloneShard({ keyspace: KEYSPACE, start: 0, end: 0 }).hashKey(encoded, words);
    known = { encoded, hash: words[0] as number, fingerprint: words[1] as number };
    hashedKeys.set(key, known);
  }
  return known;
}

const NO_SPOOL = {
  hold(): never {
    throw new Error("no value is large enough for the spool");
  },
  find: () => undefined,
};

/**
 * The real state machine, entry format and range copy. In place of the leader's queues, it runs one
 * command per entry.
 */
export class NativeTestShard implements TestShard {
  static readonly create: CreateShard = (...args) => new NativeTestShard(...args);
  readonly released: TestShard["released"] = [];
  load = 0;
  private readonly group: number;
  private readonly surroundings: Surroundings;
  private readonly range: HashRange | null;
  private opened: StandaloneShard | undefined;
  /** What is known of the current state. It spares a replica that gets no entry from opening. */
  private known: { info?: NativeShardInfo; digest?: string; snapshot?: Buffer[] } = {};
  private log: Uint8Array[] = [];
  /** The parked commands by request, which the leader runs when the state machine releases them. */
  private parked = new Map<number, Attempt>();

  constructor(group: number, range: HashRange | null, surroundings: Surroundings) {
    this.group = group;
    this.surroundings = surroundings;
    this.range = range;
  }

  private get state(): StandaloneShard {
    if (this.opened === undefined) {
      this.opened = createStandaloneShard({ keyspace: KEYSPACE, start: 0, end: 0, ...this.range });
      if (this.known.snapshot) this.opened.restore(this.applied, this.known.snapshot);
    }
    return this.opened;
  }

  get logLength(): number {
    return this.log.length;
  }

  private get info(): NativeShardInfo {
    this.known.info ??= this.state.info();
    return this.known.info;
  }

  /** The logs of two groups start at different indexes. */
  private get applied(): number {
    return 100 * this.group + this.log.length;
  }

  send(attempt: Attempt): Answered {
    const answer = this.owns(attempt.key) ? this.run(attempt) : this.logUnexecuted(attempt);
    if (answer === RUN_AGAIN) throw new Error("the only command in flight is to run again");
    if (answer !== AWAITS_TRANSFER) return answer;
    this.parked.set(attempt.request, attempt);
    return PARKED;
  }

  acknowledge(node: number, below: number): void {
    this.commit([sessionOf({ node, acknowledged: below })], () => undefined);
  }

  tell(step: ShardCommand): ShardReply | Refusal {
    return this.commit([], (writer) => writer.addStep(step as StepCommand)) as ShardReply | Refusal;
  }

  read(read: ShardRead): ShardReadReply | Refusal {
    if (read.type !== "chunk" && read.type !== "changes") return this.status();
    const { state } = this;
    const engine: ConstructorParameters<typeof RangeCopy>[0] = {
      copyShard: (_group, transfer, after, from, bytes) => state.copy(transfer, after, from, bytes),
    };
    const copy = new RangeCopy(engine, this.group, NO_SPOOL, () => 0);
    const reply = read.type === "chunk" ? copy.chunk(read, true) : copy.changes(read, true);
    return reply as ShardReadReply | Refusal;
  }

  status(): StatusReply {
    const info = this.info;
    const { start, end, keys, size } = info;
    const parked = this.parked.size;
    return { type: "status", status: statusImageOf(info), start, end, keys, size, parked };
  }

  get(key: string): unknown {
    return this.owns(key) ? this.committed(key).value : undefined;
  }

  digest(): string {
    this.known.digest ??= this.state.checksum();
    return this.known.digest;
  }

  cloner(): (surroundings: Surroundings) => NativeTestShard {
    const known = { ...this.known, snapshot: this.snapshot() };
    const [group, log, parked] = [this.group, [...this.log], [...this.parked]];
    return (surroundings) => {
      const copy = new NativeTestShard(group, null, surroundings);
      copy.known = { ...known };
      copy.log = [...log];
      copy.parked = new Map(parked);
      return copy;
    };
  }

  /** The pieces of a snapshot. */
  snapshot(): Buffer[] {
    if (this.known.snapshot) return this.known.snapshot;
    const pieces: Buffer[] = [];
    const snapshot = this.state.state();
    for (let piece = snapshot.next(); piece !== null; piece = snapshot.next()) pieces.push(piece);
    return pieces;
  }

  catchUp(leader: this): void {
    // The digest must come from the restored state, even without further entries.
    this.known = { info: this.state.info() };
    for (const entry of leader.log.slice(this.log.length)) this.apply(entry);
  }

  private owns(key: string): boolean {
    const [{ start, end }, { hash }] = [this.info, hashed(key)];
    return start <= hash && hash < end;
  }

  private committed(key: string): Committed {
    const { state } = this;
    const engine = {
      findChunks: (_group: number, encoded: Uint8Array, numbers: readonly number[]) =>
        state.findChunks(encoded, [...numbers]),
    };
    return committedOf(engine, this.group, hashed(key), state.findRecord(hashed(key).encoded));
  }

  /** Runs a command, duplicate or not, and lets the state machine decide on its mutation. */
  private run(attempt: Attempt): Answer {
    const { key, argument, request } = attempt;
    const { module, now, committed } = this.surroundings;
    const before = this.committed(key);
    const context = { now: now() } as CommandContext;
    const [ret, load, value, size] = module.command(
      before.value,
      before.size,
      key,
      argument,
      context,
    );
    const [sender, result] = [sessionOf(attempt), new EncodedResult(encodeValue(ret))];
    const { version } = before;
    const changed = { identity: keyIdentity(key), version, load, value, size, endsAfter: 0 };
    const change = value !== undefined ? "set" : before.value === undefined ? "keep" : "delete";
    const refused = this.commit([sender], (writer) =>
      writer.addMutation(changed, change, [{ sender, request, result }]),
    );
    if (refused !== undefined) return (refused as Answer[])[0];
    this.load += load;
    committed?.(key, argument);
    return result;
  }

  private logUnexecuted(attempt: Attempt): Answer {
    const { key, argument, request } = attempt;
    const sender = sessionOf(attempt);
    const answers = this.commit([sender], (writer) =>
      writer.addCall(sender, request, hashed(key).encoded, encodeValue(argument)),
    );
    return (answers as Answer[])[0];
  }

  /** Commits an entry with at most one section, and returns that section's effect. */
  private commit(senders: EntrySession[], write: (writer: EntryWriter) => void): unknown {
    const writer = EntryWriter.take();
    writer.begin(1, Math.floor(this.surroundings.now()), senders);
    write(writer);
    let entry = new Uint8Array();
    const propose = (_group: number, _number: number, bytes: Uint8Array, length: number) => {
      entry = Uint8Array.from(bytes.subarray(0, length));
    };
    writer.propose({ propose }, this.group, 0);
    const { effects, released } = this.apply(entry);
    for (const { request, answer } of released) {
      const attempt = this.parked.get(request) as Attempt;
      this.parked.delete(request);
      const result = answer === RUN_AGAIN ? this.send(attempt) : answer;
      this.released.push({ request, result: result as Result });
    }
    return effects.get(0);
  }

  private apply(entry: Uint8Array): ApplyResult {
    const { state } = this;
    this.log.push(entry);
    this.known = {};
    return readApplyResult(state.apply(this.applied, entry));
  }
}

function sessionOf({ node, acknowledged }: Pick<Attempt, "node" | "acknowledged">): EntrySession {
  return { node, incarnation: 1, acknowledged, position: 0 };
}
