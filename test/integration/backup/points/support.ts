/** Writes restore points by hand, and reads them back. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { ClusterSource } from "../../../../ts/admin/backup/source.ts";
import { type OpenOptions, withBackup } from "../../../../ts/backup/open.ts";
import type { RestorePoint } from "../../../../ts/backup/points/catalog.ts";
import { type PointManifest, readPoint } from "../../../../ts/backup/points/manifest.ts";
import type { PointHistory } from "../../../../ts/backup/points/series.ts";
import { DirectoryStorage } from "../../../../ts/backup/storage/directory.ts";
import { openStorage } from "../../../../ts/backup/storage/open.ts";
import type { BackupStorage } from "../../../../ts/backup/storage/storage.ts";
import {
  type PointOptions,
  type PointResult,
  writePoint,
} from "../../../../ts/backup/writing/point.ts";
import { Reader } from "../../../../ts/base/codec/index.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { readEntry } from "../../../../ts/shard/protocol/entry-codec.ts";
import { lifecycleOf } from "../../node/support/internals.ts";
import { scratchDirectory } from "../../node/support/nodes.ts";
import { sleep } from "../../node/support/waiting.ts";

/** Each entry's value, size, expiry time and alarms, by keyspace and key. */
export type Content = Record<string, Map<string, readonly unknown[]>>;

export function newStorage(): BackupStorage {
  return new DirectoryStorage(join(scratchDirectory(), "points"));
}

/** What the fleet would remember, by cluster and destination. */
const histories = new Map<string, PointHistory>();

/** Options of `addPoint`. `history` overrides what is remembered. */
interface AddOptions extends Partial<PointOptions> {
  readonly history?: Partial<PointHistory>;
  readonly source?: ClusterSource;
}

/** Writes a point whose time is later than that of any before it. */
export async function writeNext(
  node: RaftKVNode,
  storage: BackupStorage,
  { history, beforeCommit, source, ...options }: AddOptions = {},
): Promise<PointResult> {
  await sleep(2);
  const ports = lifecycleOf(node).adminPorts();
  const [clusterId, to] = [ports.fleet().clusterId as string, storage.location];
  const known = () => histories.get(clusterId + to) ?? { last: null, attempts: [], failures: 0 };
  const remember = (part: Partial<PointHistory>) =>
    histories.set(clusterId + to, { clusterId, ...known(), ...part });
  const result = await writePoint(
    source ?? new ClusterSource(ports),
    storage,
    { clusterId, ...known(), ...history },
    {
      keepMs: Infinity,
      ...options,
      beforeCommit: async (attempts) => {
        remember({ attempts });
        await beforeCommit?.(attempts);
      },
    },
  );
  remember({ last: { ...result.point, to } });
  return result;
}

export async function addPoint(...given: Parameters<typeof writeNext>): Promise<RestorePoint> {
  return (await writeNext(...given)).point;
}

/** Reads a backup or a point, and expects its entries in hash order. Expired ones are left out. */
export function contentOf(location: string, options: OpenOptions = {}): Promise<Content> {
  return withBackup(location, options, async (backup) => {
    const content: Content = {};
    for (const keyspace of backup.view.keyspaces) {
      const found = new Map<string, readonly unknown[]>();
      content[keyspace.name] = found;
      let previous = 0;
      for await (const { entries } of backup.chunks(keyspace)) {
        for (const reader = new Reader(entries); reader.at < entries.length;) {
          const { hash, key, value, size, ends, alarms } = readEntry(reader);
          const name = JSON.stringify(key);
          if (hash < previous || found.has(name)) throw new Error(`${name} is out of order`);
          previous = hash;
          if (ends === 0 || ends > Date.now()) found.set(name, [value, size, ends, alarms]);
        }
      }
    }
    return content;
  });
}

/** The cluster's state according to an ordinary backup, which knows nothing of changes. */
export async function presentContent({ fleet }: RaftKVNode): Promise<Content> {
  const directory = join(scratchDirectory(), "backup");
  await fleet.admin.backup(directory);
  return contentOf(directory);
}

/** Writes a point, and expects it to hold the present state. */
export async function addCheckedPoint(
  node: RaftKVNode,
  storage: BackupStorage,
): Promise<RestorePoint> {
  const point = await addPoint(node, storage);
  expect(await contentOf(point.location)).toEqual(await presentContent(node));
  return point;
}

export async function manifestOf({ location, number }: RestorePoint): Promise<PointManifest> {
  const storage = await openStorage(location);
  return readPoint(storage, "", number, undefined).finally(() => storage.close());
}

/** The names of the data files in a point's cluster folder. */
export function dataFilesOf({ location }: RestorePoint): string[] {
  return readdirSync(join(location, "data"))
    .map((name) => `data/${name}`)
    .sort();
}

/** Calls `before` ahead of each operation, and of each single removal. It may throw or wait. */
export function intercepted(
  storage: BackupStorage,
  before: (operation: "write" | "remove" | "read", name: string) => unknown,
): BackupStorage {
  return {
    location: storage.location,
    locate: (name) => storage.locate(name),
    list: (...given) => storage.list(...given),
    close: () => storage.close(),
    async write(name, ...rest) {
      await before("write", name);
      return storage.write(name, ...rest);
    },
    async *read(name, options) {
      await before("read", name);
      yield* storage.read(name, options);
    },
    async remove(names, options) {
      for (const name of names) {
        await before("remove", name);
        await storage.remove([name], options);
      }
    },
  };
}
