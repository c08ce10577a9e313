/** Human-readable formatting. */
import { compact as abbreviate, count, largestUnits, pluralize, shortName } from "../../format.ts";
import type { JobState } from "../../queues/types.ts";
import {
  type GroupSummary,
  HASHES,
  type KeyspaceSummary,
  type ValueText,
  type View,
} from "../types.ts";

export { count, pluralize, shortName };

/** Compact notation, with all digits below 10,000: `1,234`, `34.5k`. */
export function compact(value: number): string {
  return value >= 10 && value < 9999.5 ? count(value) : abbreviate(value);
}

/** A size in the units in which the policy's limits are given, such as `256 MiB`. */
export function bytes(value: number): string {
  if (value < 1024) return `${count(value)} B`;
  if (value < 2 ** 20) return `${count(value / 1024)} KiB`;
  return value < 2 ** 30 ? `${trimmed(value / 2 ** 20)} MiB` : `${trimmed(value / 2 ** 30)} GiB`;
}

/** Says when a keyspace's shards split. */
export function policyText(policy: KeyspaceSummary["policy"], loadInterval: number): string {
  if (policy === "automatic") {
    return "Automatic policy: a shard splits when it is full, or to relieve a busy leader.";
  }
  const { minShards, maxShards, maxKeysPerShard, maxSizePerShard, maxLoadPerShard } = policy;
  if (minShards === maxShards)
    return `The policy fixes the number of shards at ${count(maxShards)}.`;
  const limits = [
    maxKeysPerShard && pluralize(maxKeysPerShard, "key"),
    maxSizePerShard && `size ${compact(maxSizePerShard)}`,
    maxLoadPerShard && `load ${compact(maxLoadPerShard)} ${per(loadInterval)}`,
  ].filter(Boolean);
  const rule = limits.length === 0 ? "has no limit" : `splits above ${limits.join(" or ")}`;
  return `The policy allows ${count(minShards)} to ${count(maxShards)} shards. A shard ${rule}.`;
}

/** A duration of seconds in the unit that fits, such as `250 µs`. */
export function duration(seconds: number): string {
  if (seconds < 0.001) return `${trimmed(seconds * 1e6)} µs`;
  if (seconds < 1) return `${trimmed(seconds * 1e3)} ms`;
  return `${trimmed(seconds)} s`;
}

/** A span of milliseconds in its two largest units, such as `3 h 20 min`. */
export function age(milliseconds: number): string {
  if (milliseconds < 1000) return `${Math.max(0, Math.floor(milliseconds))} ms`;
  const shown = largestUnits(milliseconds / 1000);
  return shown.map(([value, unit]) => `${count(value)} ${unit}`).join(" ");
}

/** A value's preview, with an ellipsis if it is incomplete. */
export function previewText({ text, isTruncated }: ValueText): string {
  return isTruncated ? `${text}…` : text;
}

/** Names a job's state. The page calls dead jobs failed. */
export function stateName(state: JobState): string {
  return state === "dead" ? "failed" : state;
}

/** Names a keyspace's module. The stored kinds are phrases, such as "a queue". */
export function kindName(kind: string | null): string {
  return kind === null ? "custom" : kind.replace(/^(?:a|the) /, "");
}

function trimmed(value: number): string {
  return String(Number(value.toFixed(1)));
}

/** The interval over which load is measured. */
export function per(milliseconds: number): string {
  return milliseconds === 1000 ? "per second" : `per ${duration(milliseconds / 1000)}`;
}

/** A time of day in this browser's zone. */
export function clock(at: number): string {
  return new Date(at).toLocaleTimeString("en-GB");
}

/** A time of day, with the date if it is not today. */
export function moment(at: number, now: number): string {
  const day = (time: number) => new Date(time).toLocaleDateString("en-GB");
  return day(at) === day(now) ? clock(at) : `${day(at)} ${clock(at)}`;
}

/** Rewrites the UTC timestamps in a node's message like the page's other times. */
export function withLocalTimes(text: string, now: number): string {
  return text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => moment(Date.parse(time), now));
}

/** A range as a percentage of the hash space. */
export function share(start: number, end: number): string {
  return percent((end - start) / HASHES);
}

/** A fraction as a percentage, with decimals below 10 %. */
export function percent(part: number): string {
  const value = part * 100;
  return `${value >= 10 || value === 0 ? Math.round(value) : Number(value.toFixed(2))} %`;
}

/** A time axis label. */
export function ago(seconds: number): string {
  if (seconds === 0) return "now";
  return seconds % 60 === 0 ? `${seconds / 60} min` : `${seconds} s`;
}

/** Writes each node name in a text in its short form, followed by its host name. */
export function withHosts(text: string, { nodes }: Pick<View, "nodes">): string {
  const hosts = new Map(nodes.map(({ name, host }) => [shortName(name), host]));
  return text.replace(/(?:node-)?(\w+)/g, (word, name: string) =>
    hosts.get(name) ? `${name} (${hosts.get(name)})` : word,
  );
}

/** The voters, followed by pending membership changes. */
export function membersOf({ members, joining = [], leaving = [] }: GroupSummary): string {
  const now = members.map(shortName).join(", ");
  const moves = [
    ...joining.map((node) => `${shortName(node)} joins`),
    ...leaving.map((node) => `${shortName(node)} leaves`),
  ];
  return moves.length === 0 ? now : `${now} (${moves.join(", ")})`;
}
