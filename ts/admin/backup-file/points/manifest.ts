/** The manifest of a restore point. docs/internals/formats.md describes it. */

import { RaftKVError } from "../../../base/errors.ts";
import { backupDamaged, manifestChecksum } from "../format.ts";
import { readDocument, type StoredFile } from "../reader.ts";
import { idsFilesOf } from "../saved-ids.ts";
import { missingObject } from "../storage/errors.ts";
import type { BackupStorage } from "../storage/storage.ts";
import type { BackupKeyspace, BackupView } from "../types.ts";
import { manifestName, type PointSummary, parseDataName } from "./names.ts";

export const POINT_FORMAT = "raft-kv restore point";
export const POINT_FORMAT_VERSION = 1;

/** A file of entries that overrides the layers below it. `keys` includes its tombstones. */
export interface Layer extends Omit<StoredFile, "name" | "ranges"> {
  /** The number of the point that wrote it. */
  readonly point: number;
  /** The name under which the shards' leaders remember its cut. */
  readonly mark: number;
  /** The hash ranges that it holds in full, in order. Lower layers do not count there. */
  readonly replaces: readonly (readonly [start: number, end: number])[];
}

/** A keyspace at a point. `bytes` estimates the size of a full copy. */
export interface PointKeyspace extends Omit<BackupKeyspace, "file" | "sha256"> {
  /** From the bottom up. The first is a full copy. */
  readonly layers: readonly Layer[];
  /** The time of the point that wrote the first of its `ids`. */
  readonly idsTime?: number;
}

/** All that is needed to restore a point. It never refers to another manifest. */
export interface PointManifest
  extends Omit<BackupView, "format" | "keyspaces" | "startedAt" | "finishedAt">,
    PointSummary {
  readonly format: typeof POINT_FORMAT;
  readonly clusterId: string;
  readonly keyspaces: readonly PointKeyspace[];
}

/** Serializes a manifest with its checksum. */
export function serializePoint(manifest: PointManifest): Uint8Array {
  return Buffer.from(`${JSON.stringify({ ...manifest, sha256: manifestChecksum(manifest) })}\n`);
}

/** @throws `BACKUP_DAMAGED` if the manifest is missing or damaged, `BACKUP_FAILED` */
export async function readPoint(
  storage: BackupStorage,
  folder: string,
  number: number,
  signal: AbortSignal | undefined,
): Promise<PointManifest> {
  const name = folder + manifestName(number);
  const path = storage.locate(name);
  const manifest = await readDocument<PointManifest>(storage, name, signal);
  if (manifest === undefined) throw missingObject(path);
  const { format, formatVersion, madeBy } = manifest;
  if (format === POINT_FORMAT && formatVersion !== POINT_FORMAT_VERSION) {
    const message = `${path} has format ${formatVersion}, which raft-kv ${madeBy} wrote; this version reads format ${POINT_FORMAT_VERSION}`;
    throw new RaftKVError("BACKUP_FAILED", message, { action: "fix" });
  }
  if (format !== POINT_FORMAT || manifest.number !== number || !hasValidFiles(manifest))
    throw backupDamaged(path, `does not describe restore point ${number}`);
  return manifest;
}

/** A `catch` handler that turns a missing or damaged object into `undefined`. */
export function ignoreDamage(error: unknown): undefined {
  if (!(error instanceof RaftKVError) || error.code !== "BACKUP_DAMAGED") throw error;
}

/** The files that a keyspace needs, by their names within the cluster's folder. */
export function filesOf(keyspace: PointKeyspace): StoredFile[] {
  const { name, layers } = keyspace;
  return [...layers.map((layer) => ({ ...layer, name })), ...idsFilesOf(keyspace)];
}

/** File names must not escape the cluster's folder. */
function hasValidFiles({ keyspaces }: PointManifest): boolean {
  const isFile = ({ file, bytes }: StoredFile) =>
    parseDataName(file) !== undefined && Number.isSafeInteger(bytes);
  const isKeyspace = (keyspace: PointKeyspace) =>
    typeof keyspace?.name === "string" &&
    Array.isArray(keyspace.ranges) &&
    Array.isArray(keyspace.layers) &&
    keyspace.layers.length > 0 &&
    filesOf(keyspace).every(isFile);
  return Array.isArray(keyspaces) && keyspaces.every(isKeyspace);
}
