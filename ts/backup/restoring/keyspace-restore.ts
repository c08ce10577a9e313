/** The steps of restoring one keyspace. */

import type { Key } from "../../base/codec/key.ts";
import { RaftKVError } from "../../base/errors.ts";
import { groupOf, isSavedGroup } from "../group-names.ts";
import type { OpenedBackup } from "../open.ts";
import type { EntryChunk, PlacedEntries, RestoreTarget, TargetKeyspace } from "../ports.ts";
import type { RestoredKeyspace } from "../types.ts";
import type { SavedHolder } from "./holder-order.ts";
import { KeyspaceSides, type OnRead, type SelectedChunk } from "./keyspace-sides.ts";
import { surplusKeys } from "./prune.ts";
import type { IdRestore } from "./restore-ids.ts";
import type { PlannedKeyspace } from "./restore-plan.ts";
import { sendChunks } from "./send-chunks.ts";
import { planHolders } from "./unique-conflicts.ts";

type Counts = { -readonly [Field in keyof RestoredKeyspace]: RestoredKeyspace[Field] };

/** In a dry run, `check` and `delete` count what the restore would do, and `place` is not called. */
export class KeyspaceRestore {
  readonly counts: Counts;
  readonly sides: KeyspaceSides;
  /** Undefined if the cluster lacks the keyspace, in which case nothing can be written. */
  readonly into: TargetKeyspace | undefined;
  private readonly target: RestoreTarget;
  /** The entries that go first, because their keys hold unique terms that others get back. */
  private holderSteps: readonly SavedHolder[][] = [];

  constructor(
    backup: OpenedBackup,
    { saved, options, shown }: PlannedKeyspace,
    target: RestoreTarget,
    into: TargetKeyspace | undefined,
  ) {
    this.sides = new KeyspaceSides(backup, saved, target.source, options, into?.now);
    this.target = target;
    this.into = into;
    const counts = { keys: 0, placed: 0, equal: 0, overwritten: 0, deleted: 0 };
    const jobs = options.exact && into?.jobs && { replacedJobs: into.jobs.total };
    this.counts = { name: this.sides.name, ...counts, ...jobs, ...shown };
  }

  /** The keys that a pass over the backup reads, also outside the prefix. */
  get savedKeys(): number {
    return this.sides.saved.keys;
  }

  get needsCheck(): boolean {
    const { dryRun, overwrite } = this.sides.options;
    return dryRun === true || (!overwrite && this.into?.needsCheck === true);
  }

  /** A copy's calls would repeat the original's side effects. */
  get hasHookCalls(): boolean {
    return this.sides.saved.hookCalls !== undefined && this.sides.options.as === undefined;
  }

  /** Compares the values. @throws `RESTORE_CONFLICT` */
  async check(onRead: OnRead): Promise<void> {
    const { sides, target, into, counts } = this;
    const { dryRun, overwrite = false, exact } = sides.options;
    if (into === undefined) {
      for await (const { count } of sides.chunks()) counts.keys += count;
      for await (const { length } of sides.savedEntries(onRead)) counts.placed += length;
      return;
    }
    await this.send(sides.chunks(), onRead, async ({ count, entries }) => {
      const reply = await target.check(into, entries, { overwrite, exact });
      if (reply.differing > 0 && !overwrite) throw conflict(into, reply.example, false);
      // The step `delete` counts the keys whose saved entries have expired.
      if (dryRun) this.add(count, { ...reply, deleted: 0 });
    });
  }

  /** Compares the terms of unique indexes. @throws `UNIQUE_VIOLATION` */
  async unique(onRead: OnRead): Promise<void> {
    if (this.into !== undefined)
      this.holderSteps = await planHolders(this.sides, this.target, this.into, onRead);
  }

  /** Tells a part such as a queue that its keys are being written, or have been. */
  async mark(step: "start" | "finish"): Promise<void> {
    if (this.into?.needsMarks) await this.target.mark(this.into, step);
  }

  /** Deletes the keys that the backup lacks. That also frees their unique terms. */
  async delete(onRead: OnRead): Promise<void> {
    const { sides, target, into, counts } = this;
    const { dryRun, exact, signal } = sides.options;
    if (!exact || into === undefined) return;
    const send = async ({ entries }: EntryChunk) => {
      const rule = { overwrite: true, exact };
      const { deleted = 0 } = await target[dryRun ? "check" : "place"](into, entries, rule);
      counts.deleted += deleted;
    };
    await sendChunks(surplusKeys(sides, into, onRead), send, { signal });
  }

  /** Writes the entries. A step that a unique index refuses changes none of its keys. */
  async place(onRead: OnRead): Promise<void> {
    const { sides, target, holderSteps } = this;
    const into = this.into as TargetKeyspace;
    const { overwrite = false, exact, signal } = sides.options;
    for (const step of holderSteps) {
      signal?.throwIfAborted();
      const entries = Buffer.concat(step.map(({ bytes }) => bytes));
      // A single value may be too large for a transaction.
      if (step.length === 1) await target.place(into, entries, { overwrite });
      else await target.swap(into, entries);
      this.add(step.length, { placed: step.length, differing: step.length, equal: 0 });
      onRead(0, 0);
    }
    const written = new Set(holderSteps.flat().map(({ identity }) => identity));
    await this.send(sides.chunks(written), onRead, async ({ count, entries }) => {
      const reply = await target.place(into, entries, { overwrite, exact });
      if (reply.differing > 0 && !overwrite) throw conflict(into, reply.example, true);
      this.add(count, reply);
    });
  }

  /** Queues the saved hook calls of the keys that have their saved state, in their order. */
  async addHookCalls(ids: Pick<IdRestore, "hasSavedState">): Promise<void> {
    const { sides, target, into, counts } = this;
    const { dryRun, signal } = sides.options;
    for await (const saved of this.hasHookCalls ? sides.hookCalls() : []) {
      signal?.throwIfAborted();
      const calls = saved.filter(({ key }) => ids.hasSavedState([sides.name, key as Key]));
      if (calls.length === 0) continue;
      const entries = Buffer.concat(calls.map(({ bytes }) => bytes));
      if (into !== undefined && !dryRun) await target.place(into, entries, { overwrite: false });
      counts.hookCalls = (counts.hookCalls ?? 0) + calls.length;
    }
  }

  private send(
    chunks: AsyncIterable<SelectedChunk>,
    onRead: OnRead,
    send: (chunk: EntryChunk) => Promise<void>,
  ): Promise<void> {
    let keys = 0;
    const sendSelected = async (chunk: SelectedChunk) => {
      if (chunk.count > 0) await send(chunk);
      keys += chunk.read;
      onRead(keys, keys / this.savedKeys);
    };
    return sendChunks(chunks, sendSelected, { signal: this.sides.options.signal });
  }

  private add(keys: number, reply: Omit<PlacedEntries, "example">): void {
    const { counts } = this;
    counts.keys += keys;
    counts.placed += reply.placed;
    counts.equal += reply.equal;
    counts.overwritten += reply.differing;
    counts.deleted += reply.deleted ?? 0;
  }
}

function conflict(into: TargetKeyspace, example: string, hasWritten: boolean): RaftKVError {
  const keyspace = into.name;
  const state = hasWritten ? "Keys that were already restored stay" : "Nothing was restored";
  const outcome = hasWritten ? "unknown" : "not applied";
  if (isSavedGroup(keyspace)) {
    const group = groupOf(keyspace);
    const message = `the consensus group ${group} has a different state than in the backup. ${state}; leave the group out, or overwrite it`;
    return new RaftKVError("RESTORE_CONFLICT", message, { group, outcome });
  }
  if (into.kind === "streams") {
    const message = `the streams ${keyspace} have changed since the backup, and can only be replaced as a whole. ${state}; select only the other keyspaces to keep their entries, or use exact, which deletes those appended since`;
    return new RaftKVError("RESTORE_CONFLICT", message, { keyspace, outcome });
  }
  const message = into.needsMarks
    ? `the queue ${keyspace} has changed since the backup, and can only be replaced as a whole. ${state}; select only the other keyspaces to keep its jobs, or use exact, which deletes those added since`
    : `the key ${example} of keyspace ${keyspace} has a different value than in the backup. ${state}; restore into an empty keyspace, or overwrite such keys`;
  return new RaftKVError("RESTORE_CONFLICT", message, { keyspace, outcome });
}
