/** The manifest of a restore point. docs/internals/formats.md describes it. */

import { RaftKVError } from "../../base/errors.ts";
import { backupDamaged } from "../format.ts";
import { readDocument, type StoredFile } from "../reader.ts";
import { idsFilesOf } from "../saved-ids.ts";
import { missingObject } from "../storage/errors.ts";
import type { BackupStorage } from "../storage/storage.ts";
import type { BackupKeyspace, BackupView } from "../types.ts";
import { manifestName, type PointSummary, parseDataName } from "./names.ts";

export const POINT_FORMAT = "raft-kv restore point";
export const POINT_FORMAT_VERSION = 1;

/** A file of entries that overrides the increments below it. `keys` includes its tombstones. */
export interface Increment extends Omit<StoredFile, "name" | "ranges"> {
  /** The number of the point that wrote it. */
  readonly point: number;
  /** That point's time. 0.5.0 does not set it. */
  readonly time?: number;
  /** The checkpoint by which the shards' leaders remember its moment. */
  readonly mark: number;
  /** The hash ranges that it holds in full, in order. Lower increments do not count there. */
  readonly replaces: readonly (readonly [start: number, end: number])[];
}

/** A keyspace at a point. `bytes` estimates the size of a full copy. */
export interface PointKeyspace extends Omit<BackupKeyspace, "file" | "sha256"> {
  /** Its increments, from the bottom up. The first is a full copy. */
  readonly layers: readonly Increment[];
  /** The time of the point that wrote the first of its `ids`. */
  readonly idsTime?: number;
}

/** One moment of a cluster, in files. */
export interface Capture
  extends Omit<BackupView, "format" | "formatVersion" | "keyspaces" | "startedAt" | "finishedAt">,
    Pick<PointSummary, "time" | "endTime"> {
  readonly keyspaces: readonly PointKeyspace[];
}

/** All that is needed to restore a point. It never refers to another manifest. */
export interface PointManifest extends Capture, PointSummary {
  readonly format: typeof POINT_FORMAT;
  readonly formatVersion: number;
  readonly clusterId: string;
  /** The series that it was written to. 0.5.0 does not set it. */
  readonly series?: string;
}

/** The manifest that a backup of the same moment has. It names each top increment's file. */
export function viewOf(capture: Capture): BackupView {
  const { hashVersion, madeBy, clusterName, clusterId, keys, bytes, omitted } = capture;
  return {
    format: "raft-kv backup",
    formatVersion: POINT_FORMAT_VERSION,
    hashVersion,
    madeBy,
    clusterName,
    clusterId,
    startedAt: new Date(capture.time).toISOString(),
    finishedAt: new Date(capture.endTime).toISOString(),
    keys,
    bytes,
    keyspaces: capture.keyspaces.map(({ layers, idsTime: _, ...keyspace }) => {
      const { file = "", sha256 = "" } = layers.at(-1) ?? {};
      return { ...keyspace, file, sha256 };
    }),
    ...(omitted && { omitted }),
  };
}

/** @throws `BACKUP_DAMAGED` if the manifest is missing, damaged or not from `time`, `BACKUP_FAILED` */
export async function readPoint(
  storage: BackupStorage,
  folder: string,
  number: number,
  signal: AbortSignal | undefined,
  time?: number,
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
  if (manifest.time !== (time ?? manifest.time)) throw backupDamaged(path, "has been replaced");
  return manifest;
}

/** The files that a keyspace needs, by their names within the cluster's folder. */
export function filesOf(keyspace: PointKeyspace): StoredFile[] {
  const { name, layers } = keyspace;
  return [...layers.map((increment) => ({ ...increment, name })), ...idsFilesOf(keyspace)];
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
