/** Restores a backup. */
import { RaftKVError } from "../errors.ts";
import { selectKeyspaces, toBackupError } from "./common.ts";
import { isLargeChunk } from "./format.ts";
import {
  describeKeyspace,
  type EntryChunk,
  type PlacedEntries,
  type RestoreTarget,
} from "./ports.ts";
import { readChunks, verifyBackup } from "./reader.ts";
import type { BackupKeyspace, RestoredKeyspace, RestoreOptions, RestoreView } from "./types.ts";

/** Backup pieces restored concurrently. */
const RESTORE_PIECES_AT_ONCE = 4;

/**
 * Restores in three passes: verifies the files, looks for conflicts, and writes the entries.
 * Equal values count as restored, so an interrupted restore can be repeated.
 */
export async function restoreBackup(
  directory: string,
  target: RestoreTarget,
  { keyspaces, overwrite = false, onProgress, signal }: RestoreOptions = {},
): Promise<RestoreView> {
  let isBegun = false;
  try {
    const backup = await verifyBackup(directory, { onProgress, signal });
    const wanted = selectKeyspaces(backup.keyspaces, keyspaces, "the backup");
    const registered = await target.begin(wanted.map(describeKeyspace));
    const into = ({ name }: BackupKeyspace) =>
      registered.find((it) => it.name === name) ?? { name };
    const run = async (step: "check" | "place", list: readonly BackupKeyspace[]) => {
      const total = list.reduce((sum, { keys }) => sum + keys, 0);
      const results: RestoredKeyspace[] = [];
      let before = 0;
      for (const keyspace of list) {
        const { name } = keyspace;
        const report = (keys: number) =>
          onProgress?.({
            step,
            keyspace: name,
            keys: before + keys,
            done: (before + keys) / total,
          });
        const send = async (entries: Uint8Array) => {
          const reply = await (step === "check"
            ? target.check(into(keyspace), entries)
            : target.place(into(keyspace), entries, overwrite));
          if (reply.differing > 0 && !overwrite) throw conflict(name, reply.example, isBegun);
          return reply;
        };
        const work = new KeyspaceRestore(send, keyspace, report);
        results.push(await work.run(readChunks(directory, keyspace), signal));
        before += keyspace.keys;
      }
      return { directory, keys: total, keyspaces: results };
    };
    const mayConflict = wanted.filter((keyspace) => !overwrite && into(keyspace).needsCheck);
    await run("check", mayConflict);
    isBegun = true;
    return await run("place", wanted);
  } catch (thrown) {
    const error = toBackupError(signal, thrown);
    if (!isBegun || error.outcome === "unknown") throw error;
    // Even if this chunk was not applied, others may have been.
    const { code, message, keyspace } = error;
    throw new RaftKVError(code, message, { cause: error, keyspace, outcome: "unknown" });
  }
}

/** Checks or writes one keyspace's entries, with a bounded number of chunks in flight. */
class KeyspaceRestore {
  private readonly send: Send;
  private readonly keyspace: BackupKeyspace;
  private readonly onDone: OnDone;
  private readonly running = new Set<Promise<void>>();
  private failure: { readonly error: unknown } | undefined;
  private done = 0;
  private placed = 0;
  private equal = 0;
  private overwritten = 0;

  constructor(send: Send, keyspace: BackupKeyspace, onDone: OnDone) {
    this.send = send;
    this.keyspace = keyspace;
    this.onDone = onDone;
  }

  async run(
    chunks: AsyncIterable<EntryChunk>,
    signal: AbortSignal | undefined,
  ): Promise<RestoredKeyspace> {
    try {
      for await (const chunk of chunks) {
        signal?.throwIfAborted();
        while (this.running.size >= RESTORE_PIECES_AT_ONCE) await Promise.race(this.running);
        if (this.failure !== undefined) break;
        this.begin(chunk);
        // Each large value takes several times its size in memory while it is in flight.
        if (isLargeChunk(chunk.entries)) await Promise.all(this.running);
      }
    } finally {
      await Promise.all(this.running);
    }
    if (this.failure !== undefined) throw this.failure.error;
    const { placed, equal, overwritten } = this;
    const { name, keys } = this.keyspace;
    return { name, keys, placed, equal, overwritten };
  }

  private begin(chunk: EntryChunk): void {
    const work = this.place(chunk)
      .catch((error: unknown) => {
        this.failure ??= { error };
      })
      .finally(() => this.running.delete(work));
    this.running.add(work);
  }

  private async place({ count, entries }: EntryChunk): Promise<void> {
    const { placed, equal, differing } = await this.send(entries);
    this.placed += placed;
    this.equal += equal;
    this.overwritten += differing;
    this.done += count;
    this.onDone(this.done);
  }
}

type Send = (entries: Uint8Array) => Promise<PlacedEntries>;
type OnDone = (keys: number) => void;

function conflict(keyspace: string, example: string, hasWritten: boolean): RaftKVError {
  const state = hasWritten ? "Keys that were already restored stay" : "Nothing was restored";
  const message =
    `the key ${example} of keyspace ${keyspace} has a different value than in the backup. ` +
    `${state}; restore into an empty keyspace, or overwrite such keys`;
  return new RaftKVError("RESTORE_CONFLICT", message, {
    keyspace,
    outcome: hasWritten ? "unknown" : "not applied",
  });
}
