/** Appends the changes that a keyspace's hook reports, each exactly once. */
import { hash } from "node:crypto";
import { comparableText, encodeValue } from "../../base/codec/value.ts";
import { atTickEnd } from "../../base/flow/scheduler.ts";
import type { ChangeStamp, StampedChange } from "../../shard/module/module.ts";
import { BLOCK_BYTES_MAX, BLOCK_ENTRIES_MAX, encodeEntry } from "./blocks.ts";
import { headKey, type StreamsConnection, type Write } from "./connection.ts";
import type { Maintainer } from "./maintainer.ts";
import type { AppendedKey } from "./module.ts";
import { checkName } from "./names.ts";
import { type Appended, isRepeat, REPEATED } from "./repeats.ts";

/** The entry that `streams.hook` appends. */
export interface KeyChange<Key = unknown, Value = unknown> {
  readonly key: Key;
  /** `undefined` if the key did not exist. */
  readonly before: Value | undefined;
  /** `undefined` if the key was deleted, or has expired. */
  readonly after: Value | undefined;
  /** Set if the values take more than 1 MiB together. Both are then left out. */
  readonly isTooLarge?: true;
}

/** Returns the stream of a change, or `null` to leave it out. */
export type StreamOf<Key, Value> = (key: Key, change: KeyChange<Key, Value>) => string | null;

/** An encoded change that waits for its transaction. */
interface PendingChange {
  readonly stream: string;
  readonly entry: string;
  /** Absent if the leader that logged it had another hook. */
  readonly identity: readonly [key: AppendedKey, stamp: ChangeStamp] | undefined;
}

/** The changes of one transaction, whose limits are about twice these. */
interface Batch extends PromiseWithResolvers<void> {
  readonly changes: PendingChange[];
  bytes: number;
}

const BATCH_CHANGES_MAX = 400;
const BATCH_BYTES_MAX: number = 1024 * 1024;

/** Appends changes in transactions that also record their stamps, so that a repeat fails. */
export class ChangeWriter {
  private readonly connection: StreamsConnection;
  private readonly maintainer: Maintainer;
  private batch: Batch | undefined;

  constructor(connection: StreamsConnection, maintainer: Maintainer) {
    this.connection = connection;
    this.maintainer = maintainer;
  }

  /** Appends consecutive changes of one key. */
  async write(
    changes: readonly StampedChange[],
    streamOf: StreamOf<unknown, unknown>,
  ): Promise<void> {
    let latest: Batch | undefined;
    for (const pending of changes.flatMap((it) => prepare(it, streamOf) ?? [])) {
      // Two transactions could commit in either order.
      if (latest !== undefined && latest !== this.batch) await latest.promise;
      latest = this.add(pending);
    }
    await latest?.promise;
  }

  private add(change: PendingChange): Batch {
    const batch = this.batch ?? this.open();
    batch.bytes += change.entry.length;
    if (batch.changes.push(change) >= BATCH_CHANGES_MAX || batch.bytes >= BATCH_BYTES_MAX)
      this.batch = undefined;
    return batch;
  }

  private open(): Batch {
    const batch: Batch = { ...Promise.withResolvers<void>(), changes: [], bytes: 0 };
    this.batch = batch;
    atTickEnd(() => {
      if (this.batch === batch) this.batch = undefined;
      batch.resolve(this.commit(batch.changes).then(() => this.maintainer.appended(batch.bytes)));
    });
    return batch;
  }

  private async commit(all: readonly PendingChange[]): Promise<void> {
    const { connection } = this;
    let changes = all;
    // Ends because each refusal reveals at least one repeat.
    while (changes.length > 0 && !(await connection.transact(writesOf(changes), REPEATED))) {
      // Separate reads could find a key's later change to be a repeat, but not its earlier one.
      const reads = new Map<string, Promise<Appended | undefined>>();
      const areRepeats = await Promise.all(
        changes.map(async ({ identity }) => {
          if (identity === undefined) return false;
          const [key, stamp] = identity;
          const read = () => connection.query<Appended>(key, "value");
          return isRepeat(await reads.getOrInsertComputed(key[1], read), stamp);
        }),
      );
      if (!areRepeats.includes(true)) throw new Error("the streams were restored during an append");
      changes = changes.filter((_, at) => !areRepeats[at]);
    }
  }
}

/** Returns `undefined` if the value is unchanged, or the application leaves the change out. */
function prepare(
  { key, before, after, stamp }: StampedChange,
  streamOf: StreamOf<unknown, unknown>,
): PendingChange | undefined {
  if (comparableText(before) === comparableText(after)) return undefined;
  const change = { key, before, after };
  const entry =
    encodeEntry(change) ??
    (encodeEntry({ key, before: undefined, after: undefined, isTooLarge: true }) as string);
  const identity = stamp && ([appendedKey(stamp, key), stamp] as const);
  const stream = streamOf(key, change);
  if (stream === null) return undefined;
  return {
    stream: checkName("The stream that the hook's function returned", stream),
    entry,
    identity,
  };
}

/** A digest, so that no erased key stays readable. */
function appendedKey([source]: ChangeStamp, key: unknown): AppendedKey {
  return ["appended", hash("sha256", encodeValue([source, key]), "base64url").slice(0, 22)];
}

function writesOf(changes: readonly PendingChange[]): Write[] {
  const writes: Write[] = [];
  const stamps = new Map<string, ChangeStamp[]>();
  const blocks = new Map<string, { type: "add"; count: number; entries: string }>();
  for (const { stream, entry, identity } of changes) {
    if (identity !== undefined) stamps.getOrInsert(identity[0][1], []).push(identity[1]);
    const block = blocks.get(stream);
    const bytes = (block?.entries.length ?? 0) + entry.length;
    if (block !== undefined && block.count < BLOCK_ENTRIES_MAX && bytes <= BLOCK_BYTES_MAX) {
      block.count++;
      block.entries += entry;
      continue;
    }
    const command = { type: "add" as const, count: 1, entries: entry };
    blocks.set(stream, command);
    writes.push([headKey(stream), command]);
  }
  const records = [...stamps].map(
    ([digest, stamps]): Write => [["appended", digest], { type: "stamp", stamps }],
  );
  return [...records, ...writes];
}
