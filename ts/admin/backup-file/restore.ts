/** Restores a backup. */
import { isUniqueViolation, RaftKVError } from "../../base/errors.ts";
import { ABANDON_ADVICE, selectKeyspaces, toBackupError } from "./common.ts";
import { type OpenedBackup, withBackup } from "./open.ts";
import {
  describeKeyspace,
  type EntryChunk,
  type RestoreTarget,
  type TargetKeyspace,
} from "./ports.ts";
import { sendChunks } from "./send-chunks.ts";
import type { BackupKeyspace, RestoredKeyspace, RestoreOptions, RestoreView } from "./types.ts";

const STILL_HELD = `The keyspaces' jobs, schedules, alarms and hooks wait until you run the restore again, or ${ABANDON_ADVICE}`;

/**
 * Restores in three passes: verifies the files, looks for conflicts, and writes the entries.
 * Equal values count as restored, so an interrupted restore can be repeated. The keyspaces are held
 * from the first write to the last. A failure leaves them held, because their data is incomplete.
 */
export function restoreBackup(
  location: string,
  target: RestoreTarget,
  options: RestoreOptions = {},
): Promise<RestoreView> {
  const { signal } = options;
  return withBackup(location, { signal }, (backup) => restore(backup, location, target, options));
}

async function restore(
  backup: OpenedBackup,
  directory: string,
  target: RestoreTarget,
  { keyspaces, overwrite = false, onProgress, signal }: RestoreOptions,
): Promise<RestoreView> {
  let isBegun = false;
  try {
    await backup.verify({ onProgress, signal });
    const wanted = selectKeyspaces(backup.view.keyspaces, keyspaces, "the backup");
    const described = wanted.map(describeKeyspace);
    const registered = await target.begin(described.map((it) => ({ ...it, indexes: undefined })));
    const into = ({ name }: BackupKeyspace) =>
      registered.find((it) => it.name === name) as TargetKeyspace;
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
        const result = { name, keys: keyspace.keys, placed: 0, equal: 0, overwritten: 0 };
        let done = 0;
        const send = async ({ count, entries }: EntryChunk) => {
          const reply = await (step === "check"
            ? target.check(into(keyspace), entries)
            : target.place(into(keyspace), entries, { overwrite, freesTerms: overwrite }));
          if (reply.differing > 0 && !overwrite) throw conflict(name, reply.example, isBegun);
          result.placed += reply.placed;
          result.equal += reply.equal;
          result.overwritten += reply.differing;
          done += count;
          report(done);
        };
        const isMarked = step === "place" && into(keyspace).needsMarks;
        if (isMarked) await target.mark(into(keyspace), overwrite ? "replace" : "start");
        await sendTwiceIfRefused(() => backup.chunks(keyspace), send, overwrite, signal);
        results.push(result);
        before += keyspace.keys;
      }
      return { directory, keys: total, keyspaces: results };
    };
    const mayConflict = wanted.filter((keyspace) => !overwrite && into(keyspace).needsCheck);
    await run("check", mayConflict);
    signal?.throwIfAborted();
    isBegun = true;
    // Only now, so that a restore that conflicts adds no index to an existing keyspace.
    if (described.some(({ indexes }) => indexes !== undefined)) await target.begin(described);
    await target.hold(registered, "restore");
    const view = await run("place", wanted);
    for (const keyspace of registered)
      if (keyspace.needsMarks) await target.mark(keyspace, "finish");
    await target.release(registered, "restore");
    return view;
  } catch (thrown) {
    const error = toBackupError(signal, thrown);
    if (!isBegun) throw error;
    // Even if this chunk was not applied, others may have been.
    const { code, keyspace, index, action } = error;
    const message = `${error.message.replace(/\.$/, "")}. ${STILL_HELD}`;
    throw new RaftKVError(code, message, {
      cause: error,
      keyspace,
      index,
      action,
      outcome: "unknown",
    });
  }
}

/**
 * Keys may have traded unique terms since the backup. An overwriting pass frees all terms that the
 * backup's keys give up, so a chunk that it refuses can be refused again only by another key's term.
 */
async function sendTwiceIfRefused(
  read: () => AsyncIterable<EntryChunk>,
  send: (chunk: EntryChunk) => Promise<void>,
  overwrite: boolean,
  signal: AbortSignal | undefined,
): Promise<void> {
  /** Sends all selected chunks despite violations, and returns those by the chunk's position. */
  const pass = async (isSelected: (position: number) => boolean) => {
    const refused = new Map<number, RaftKVError>();
    // Chunks are sent in the order in which they are read.
    let position = 0;
    const sendSelected = async (chunk: EntryChunk) => {
      const at = position++;
      if (!isSelected(at)) return;
      await send(chunk).catch((error: unknown) => {
        if (!overwrite || !isUniqueViolation(error)) throw error;
        refused.set(at, error as RaftKVError);
      });
    };
    await sendChunks(read(), sendSelected, { signal });
    return refused;
  };
  const first = await pass(() => true);
  if (first.size === 0) return;
  const [error] = (await pass((position) => first.has(position))).values();
  if (error === undefined) return;
  const { code, keyspace, index, action } = error;
  const message = `${error.message.replace(/\.$/, "")}. The refused keys may be missing until the restore is repeated`;
  throw new RaftKVError(code, message, { cause: error, keyspace, index, action });
}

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
