/** Backup and restore tasks. */
import { isDeepStrictEqual } from "node:util";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import { ClusterTarget } from "../../../ts/admin/backup/target.ts";
import type {
  BackupSource,
  EntryChunk,
  OpenedRange,
  Registration,
} from "../../../ts/backup/ports.ts";
import { withSnapshot } from "../../../ts/backup/reading/snapshot.ts";
import { Reader } from "../../../ts/base/codec/index.ts";
import { HASH_END } from "../../../ts/base/limits.ts";
import type { ValuePerKey } from "../../../ts/shard/module/module.ts";
import { type EntryImage, readEntry } from "../../../ts/shard/protocol/entry-codec.ts";
import { KEYSPACE } from "../calls.ts";
import type { BackupChecker } from "../invariants/backup.ts";
import { hasCode, type Task, type TaskProcess, type TaskRunner } from "./runner.ts";

/** The keyspace that backups are restored into. */
export const RESTORED = "restored";
/** Its shards split while they are filled. */
const POLICY = { maxShards: 3, maxKeysPerShard: 12 };
/** The longest simulated disk delay. */
const DISK_MS_MAX = 2_000;

/** A module that leaves values unchanged. */
export const restoredModule: ValuePerKey = {
  command: (value, size) => [null, 1, value, size],
  query: (value) => [value, 1],
  alarm: (value, size) => [null, 1, value, size],
};

interface Backup {
  readonly pieces: EntryChunk[];
  readonly entries: Map<string, EntryImage>;
}

/**
 * Backs up the main keyspace and restores it into a new one. Backups stay in memory, because file
 * I/O takes real time. `BackupChecker` validates their contents.
 */
export class Backups {
  private readonly tasks: TaskRunner;
  private readonly saved: BackupChecker;
  private last: Backup | undefined;
  /** Set until the restore succeeds. */
  private restoring: Backup | undefined;
  private isFresh = true;

  constructor(tasks: TaskRunner, saved: BackupChecker) {
    this.tasks = tasks;
    this.saved = saved;
  }

  readonly backup: Task = {
    name: "backup",
    pause: 1_000,
    work: async (site) => {
      const judge = this.saved.beginBackup();
      const [backup] = (await readBackups(this.tasks, site, [{ name: KEYSPACE }])) as [Backup];
      judge(backup.entries);
      this.last = backup;
    },
  };

  /** An interrupted restore is retried. */
  readonly restore: Task = {
    name: "restore",
    pause: 1_000,
    // A removal that timed out may still be applied later.
    codes: ["NO_SUCH_KEYSPACE"],
    work: async (site) => {
      if (!this.isFresh) await this.remove(site);
      this.restoring ??= this.last;
      if (this.restoring === undefined) return;
      const into = await this.place(site, this.restoring);
      const [{ entries }] = (await readBackups(this.tasks, site, [into])) as [Backup];
      checkRestored(this.restoring.entries, entries);
      this.restoring = undefined;
      this.isFresh = false;
    },
  };

  private async remove({ kv }: TaskProcess): Promise<void> {
    await kv.deregisterKeyspace(RESTORED).catch((error: unknown) => {
      if (!hasCode(error, "NO_SUCH_KEYSPACE")) throw error;
    });
    this.isFresh = true;
  }

  private async place(site: TaskProcess, backup: Backup): Promise<Registration> {
    const target = new ClusterTarget(site.lifecycle.adminPorts());
    const [into] = await target.begin([{ name: RESTORED, policy: POLICY, replicas: 3 }]);
    const overwrite = this.tasks.chance.chance(0.5);
    for (const { entries } of backup.pieces) {
      await this.tasks.maybeSleep(site, DISK_MS_MAX);
      const { differing, example } = await target.place(into!, entries, { overwrite });
      if (differing === 0) continue;
      // An alarm may have fired since the key was restored.
      if (backup.entries.get(JSON.parse(example))?.alarms == null) {
        throw new Error(`a restore finds another value under ${example}`);
      }
      await target.place(into!, entries, { overwrite: true });
    }
    return into!;
  }
}

/** Reads keyspaces as `saveBackup` does. Those without a number are looked up by name. */
export async function readBackups(
  tasks: TaskRunner,
  site: TaskProcess,
  wanted: readonly Registration[],
): Promise<Backup[]> {
  const source = new ClusterSource(site.lifecycle.adminPorts());
  const cluster = await source.describe();
  const keyspaces = wanted.map((it) => {
    const found =
      it.number === undefined ? cluster.keyspaces.find(({ name }) => name === it.name) : it;
    if (found === undefined) throw new Error(`a backup does not know of ${it.name}`);
    return found;
  });
  return withSnapshot(source, { keyspaces }, async (snapshot) => {
    const backups: Backup[] = [];
    for (const keyspace of keyspaces)
      backups.push(await readKeyspace(tasks, site, snapshot, keyspace));
    return backups;
  });
}

async function readKeyspace(
  tasks: TaskRunner,
  site: TaskProcess,
  source: BackupSource,
  keyspace: Registration,
): Promise<Backup> {
  const backup: Backup = { pieces: [], entries: new Map() };
  const read = async ({ reading }: OpenedRange) => {
    const pieces: EntryChunk[] = [];
    for (;;) {
      await tasks.maybeSleep(site, DISK_MS_MAX);
      const piece = await source.next(reading);
      if (piece === null) return pieces;
      pieces.push(piece);
    }
  };
  for (let from = 0; from < HASH_END;) {
    const range = await source.open(keyspace, from);
    if (range.start !== from || range.end <= from) {
      throw new Error(`a backup asks for ${from}, and gets [${range.start}, ${range.end})`);
    }
    for (const piece of await read(range)) add(backup, range, piece);
    from = range.end;
  }
  return backup;
}

function add(backup: Backup, { start, end }: OpenedRange, piece: EntryChunk): void {
  const before = backup.entries.size;
  for (const reader = new Reader(piece.entries); reader.at < piece.entries.length;) {
    const entry = readEntry(reader);
    const key = entry.key as string;
    if (backup.entries.has(key)) throw new Error(`a backup has ${key} twice`);
    if (entry.hash < start || entry.hash >= end) throw new Error(`${key} is of another range`);
    backup.entries.set(key, entry);
  }
  if (backup.entries.size !== before + piece.count) throw new Error("a backup miscounts its keys");
  backup.pieces.push(piece);
}

/** Values with a TTL may have expired since the backup. */
function checkRestored(saved: Backup["entries"], found: Backup["entries"]): void {
  for (const key of new Set([...saved.keys(), ...found.keys()])) {
    const [was, is] = [saved.get(key), found.get(key)];
    if (is === undefined && was?.ends !== 0) continue;
    const parts = (entry?: EntryImage) => [entry?.value, entry?.size, entry?.ends];
    if (!isDeepStrictEqual(parts(was), parts(is))) throw new Error(`${key} is not restored`);
  }
}
