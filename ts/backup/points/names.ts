/**
 * The names of the objects in a series of points. Points are ordered by their numbers, never by a clock.
 *
 * - `points/NUMBER.json`: the manifest. Only one writer can create it. If empty, the number is void.
 * - `points/NUMBER-….summary`: an empty object whose name saves a listing from reading the manifest.
 * - `points/oldest-NUMBER-TIME`: an empty object that expires all lower numbers.
 * - `oldest/NUMBER-TIME`: a copy of that, where only whole folders can be listed.
 * - `points/kept-NUMBER`: an empty object that exempts a point from that.
 * - `data/NUMBER-ATTEMPT-N.entries`: a file that an attempt at that point wrote.
 */
import { hash } from "node:crypto";
import type { Omission } from "../types.ts";

/** What a listing knows of a point. */
export interface PointSummary {
  /** Counts a cluster's points, from 1. */
  readonly number: number;
  /** Hexadecimal digits that tell its files from those of failed attempts. */
  readonly attempt: string;
  /**
   * When its cut began, in Unix milliseconds by the writer's clock. The point has every write that was
   * acknowledged earlier.
   */
  readonly time: number;
  /** When its cut ended. The point has no later write. */
  readonly endTime: number;
  readonly keys: number;
  /** An estimate of the size of a full backup. */
  readonly bytes: number;
  /** The size of the files that it added. */
  readonly uploadedBytes: number;
  /** Whether it has a new full copy of every keyspace. */
  readonly isFull: boolean;
  readonly omitted?: readonly Omission[];
}

/** What a summary's name holds. Points with the same `omissions` lack the same keyspaces. */
export interface NamedSummary extends PointSummary {
  readonly omissions: string | undefined;
}

/** The start of the name of every cluster's folder. */
export const CLUSTER_PREFIX = "cluster-";
export const POINTS_PREFIX = "points/";
export const OLDEST_PREFIX = "points/oldest-";
export const OLDEST_COPIES = "oldest/";

const padded = (number: number) => String(number).padStart(10, "0");

/** A series is named by its cluster's ID. Those after the first add `.2`, `.3` and so on. */
export function seriesFolder(series: string): string {
  return `${CLUSTER_PREFIX}${series}/`;
}

export function nextSeries(series: string): string {
  const [clusterId, count = 1] = series.split(".");
  return `${clusterId}.${Number(count) + 1}`;
}

export function pointId(series: string, number: number): string {
  return `${series}-${number}`;
}

export function parsePointId(id: string): { series: string; number: number } {
  const at = id.lastIndexOf("-");
  return { series: id.slice(0, at), number: Number(id.slice(at + 1)) };
}

/** The start of the names of a point's manifest and summary. */
export function pointPrefix(number: number): string {
  return POINTS_PREFIX + padded(number);
}

export function manifestName(number: number): string {
  return `${pointPrefix(number)}.json`;
}

export function parseManifestName(name: string): number | undefined {
  const match = /^points\/(\d{10})\.json$/.exec(name);
  return match === null ? undefined : Number(match[1]);
}

/** Says that all lower numbers expired at a time, in Unix milliseconds. */
export type Expiry = Pick<PointSummary, "number" | "time">;

export function oldestName({ number, time }: Expiry): string {
  return `${OLDEST_PREFIX}${padded(number)}-${Math.floor(time)}`;
}

export function parseOldestName(name: string): Expiry | undefined {
  const match = /^points\/oldest-(\d{10})-(\d+)$/.exec(name);
  return match === null ? undefined : { number: Number(match[1]), time: Number(match[2]) };
}

/** The name of the marker that an object is a copy of, or else its own. */
export function originalOf(name: string): string {
  return name.replace(OLDEST_COPIES, OLDEST_PREFIX);
}

export function keptName(number: number): string {
  return `${POINTS_PREFIX}kept-${padded(number)}`;
}

export function parseKeptName(name: string): number | undefined {
  const match = /^points\/kept-(\d{10})$/.exec(name);
  return match === null ? undefined : Number(match[1]);
}

export function summaryName(point: PointSummary): string {
  const { number, attempt, time, endTime, keys, bytes, uploadedBytes, isFull } = point;
  const fields = [attempt, time, endTime, keys, bytes, uploadedBytes, Number(isFull)];
  const omitted = point.omitted?.map(({ name }) => name);
  if (omitted !== undefined) fields.push(hash("sha256", JSON.stringify(omitted)).slice(0, 12));
  return `${pointPrefix(number)}-${fields.join("-")}.summary`;
}

export function parseSummaryName(name: string): NamedSummary | undefined {
  const match =
    /^points\/(\d{10})-([\da-f]+)-(\d+)-(\d+)-(\d+)-(\d+)-(\d+)-([01])(-[\da-f]+)?\.summary$/.exec(
      name,
    );
  if (match === null) return undefined;
  const field = (at: number) => Number(match[at]);
  return {
    number: field(1),
    attempt: match[2] as string,
    time: field(3),
    endTime: field(4),
    keys: field(5),
    bytes: field(6),
    uploadedBytes: field(7),
    isFull: field(8) === 1,
    omissions: match[9],
  };
}

/** The start of the names of the files that any attempt at a point wrote. */
export function dataPrefix(number: number): string {
  return `data/${padded(number)}-`;
}

export function dataName(number: number, attempt: string, file: number): string {
  return `${dataPrefix(number)}${attempt}-${file}.entries`;
}

/** The start of the names of a file and of the others from its attempt. */
export function attemptPrefix(file: string): string {
  return file.slice(0, file.lastIndexOf("-") + 1);
}

export function parseDataName(name: string): Pick<PointSummary, "number" | "attempt"> | undefined {
  const match = /^data\/(\d{10})-([\da-f]+)-\d+\.entries$/.exec(name);
  return match === null ? undefined : { number: Number(match[1]), attempt: match[2] as string };
}
