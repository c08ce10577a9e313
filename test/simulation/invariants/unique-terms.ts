/** No committed state gives a unique term to two keys, and no write is refused without reason. */
import { decodeValue, Writer, writeKey } from "../../../ts/base/codec/index.ts";
import {
  type NativeShardSettings,
  shardPrefixLength,
} from "../../../ts/replica/addon/shard-descriptor.ts";
import {
  createStandaloneShard,
  type StandaloneShard,
} from "../../../ts/replica/addon/standalone-shard.ts";
import { readCommitted } from "../../../ts/shard/cache/committed.ts";
import type { Machine, World } from "../world.ts";

/** A value of the checked keyspace. */
export interface Person {
  /** The unique field. */
  email?: string | undefined;
  /** A field with an ordinary index. */
  team: number;
  /** The latest writes, each as its series and its position in it. */
  writes: (readonly [series: string, at: number])[];
}

/** The entry that took an email from a key, and when it was committed. */
interface Loss {
  readonly time: number;
  readonly group: number;
  readonly index: number;
}

/** The time at which a call began, and the index that each group's leader had applied by then. */
export interface CallStart {
  readonly time: number;
  readonly applied: ReadonlyMap<number, number>;
}

/** Applies the keyspace's entries as they commit, outside any node. */
export class UniqueTermsChecker {
  /** Set once the index has been reported ready. Duplicates are allowed until then. */
  isUnique = false;
  private readonly world: World;
  private readonly keyspace: string;
  private readonly keys: ReadonlyMap<string, Uint8Array>;
  private readonly shards = new Map<number, StandaloneShard | null>();
  /** Each key's last committed email. A locked key's may have been replaced already. */
  private readonly emails = new Map<string, { email: string | undefined; isLocked: boolean }>();
  /** When each key gave up each email, by `email key`. */
  private readonly heldUntil = new Map<string, Loss>();
  private readonly applied = new Set<string>();
  private readonly refused = new Set<string>();

  constructor(world: World, keyspace: string, keys: readonly string[]) {
    this.world = world;
    this.keyspace = keyspace;
    this.keys = new Map(keys.map((key) => [key, encoded(key)]));
    world.watchers.push((group, index, { body }) => {
      const shard = body === null ? null : this.shardOf(group);
      if (shard === null) return;
      const before = shard.info();
      shard.apply(index, body as Uint8Array);
      this.read(shard, before.end, { time: world.time.now, group: group.id, index });
    });
  }

  /** The groups that the keyspace has had. */
  get groups(): number[] {
    return [...this.shards].flatMap(([group, shard]) => (shard === null ? [] : [group]));
  }

  /** Records a series whose write at this position has failed without effect. */
  notApplied(series: string, at: number): void {
    this.refused.add(`${series}/${at}`);
    if (this.applied.has(`${series}/${at}`)) throw new Error(`the refused ${series} took effect`);
  }

  /** Call when a write begins, for `checkViolation`. */
  callStart(): CallStart {
    const { world } = this;
    const applied = new Map<number, number>();
    for (const id of this.groups) {
      const open = world.engine(world.groupOf(id)?.leader ?? 0)?.openOf(id);
      if (open !== undefined) applied.set(id, open.deliveredIndex);
    }
    return { time: world.time.now, applied };
  }

  /**
   * Checks that another key has had one of the emails since a refused call began. A committed write
   * is still concurrent with the call until its leader has applied it.
   */
  checkViolation(wanted: ReadonlyMap<string, string>, since: CallStart): void {
    const hasHeld = (other: string, email: string) => {
      if (this.emails.get(other)?.email === email) return true;
      const loss = this.heldUntil.get(`${email} ${other}`);
      if (loss === undefined) return false;
      return loss.time >= since.time || loss.index > (since.applied.get(loss.group) ?? Infinity);
    };
    const isJustified = [...wanted].some(([key, email]) =>
      [...this.keys.keys()].some((other) => other !== key && hasHeld(other, email)),
    );
    if (!isJustified) throw new Error(`${[...wanted].join(" ")} was refused, but nobody had it`);
  }

  private shardOf({ id, isNative, descriptor }: Machine): StandaloneShard | null {
    if (!isNative) return null;
    if (!this.shards.has(id)) {
      const { settings } = decodeValue(descriptor.subarray(shardPrefixLength(descriptor))) as {
        settings: { kept?: NativeShardSettings };
      };
      const { kept } = settings;
      this.shards.set(id, kept?.keyspace === this.keyspace ? createStandaloneShard(kept) : null);
    }
    return this.shards.get(id) ?? null;
  }

  /** A key that one entry both changes and hands off is still readable afterwards. */
  private read(shard: StandaloneShard, formerEnd: number, loss: Loss): void {
    const { start, end } = shard.info();
    const words = new Uint32Array(2);
    for (const [key, bytes] of this.keys) {
      shard.hashKey(bytes, words);
      if (words[0]! < start || words[0]! >= Math.max(end, formerEnd)) continue;
      const person = personAt(shard, bytes);
      const former = this.emails.get(key)?.email;
      if (former !== person?.email) this.heldUntil.set(`${former} ${key}`, loss);
      this.emails.set(key, { email: person?.email, isLocked: shard.mayBeLocked(bytes) });
      this.checkWrites(key, person?.writes ?? []);
    }
    if (this.isUnique) this.checkUnique();
  }

  private checkUnique(): void {
    const holders = new Map<string, string>();
    for (const [key, { email, isLocked }] of this.emails) {
      if (email === undefined || isLocked) continue;
      const other = holders.get(email);
      if (other !== undefined) throw new Error(`${other} and ${key} both have the term ${email}`);
      holders.set(email, key);
    }
  }

  private checkWrites(key: string, writes: Person["writes"]): void {
    const last = new Map<string, number>();
    for (const [series, at] of writes) {
      if (at <= (last.get(series) ?? -1))
        throw new Error(`${key} has ${series}/${at} twice, or out of call order`);
      if (this.refused.has(`${series}/${at}`)) throw new Error(`the refused ${series} took effect`);
      last.set(series, at);
      this.applied.add(`${series}/${at}`);
    }
  }
}

function encoded(key: string): Uint8Array {
  const writer = new Writer(64);
  writeKey(writer, key);
  return writer.copy();
}

function personAt(shard: StandaloneShard, key: Uint8Array): Person | undefined {
  const findRecord = () => shard.findRecord(key);
  const engine = { findRecord, tryFindRecord: findRecord, findChunks: () => Buffer.alloc(0) };
  return readCommitted(engine, 0, key).value as Person | undefined;
}
