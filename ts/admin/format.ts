/** Human-readable formatting that the CLI and the dashboard's page share. */
import type { RestorePointsView, SnapshotView, TransferView, UpgradeView } from "./types.ts";

/** An integer with thousands separators. */
export function count(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}

/** Compact notation: `0.5`, `12`, `3.4k`, `5.6M`. */
export function compact(value: number): string {
  const size = Math.abs(value);
  if (size >= 999.5e6) return `${(value / 1e9).toFixed(1)}G`;
  if (size >= 999.5e3) return `${(value / 1e6).toFixed(1)}M`;
  if (size >= 999.5) return `${(value / 1e3).toFixed(1)}k`;
  return String(Number(value.toFixed(size < 10 ? 1 : 0)));
}

/** A count with its noun: `1 node`, `3 nodes`. */
export function pluralize(value: number, one: string): string {
  return `${count(value)} ${one}${value === 1 ? "" : "s"}`;
}

/** A duration in its two largest units, each with its amount. Empty below one second. */
export function largestUnits(seconds: number): (readonly [number, "d" | "h" | "min" | "s"])[] {
  const parts = [
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [Math.floor(seconds) % 60, "s"],
  ] as const;
  const first = parts.findIndex(([value]) => value > 0);
  return parts.slice(first, first + 2).filter(([value]) => value > 0);
}

/** Milliseconds in their two largest units, such as `3 h 20 min`. */
export function spanText(milliseconds: number): string {
  return (
    largestUnits(milliseconds / 1000)
      .flat()
      .join(" ") || "0 s"
  );
}

const POINT_STATES: Readonly<Record<RestorePointsView["state"], string>> = {
  ok: "",
  starting: "",
  failing: "failing",
  overdue: "overdue",
  restoring: "paused during a restore",
  "waiting for data": "waiting for data, since the destination has another cluster's points",
  off: "off, since no member has the backup option",
  unknown: "unknown, since no responding member has the backup option",
};

/** The state of restore points and the age of the last, such as `failing; last point 3 min ago`. */
export function restorePointsText({ state, last }: RestorePointsView): string {
  const age = last === null ? "no point yet" : `last point ${spanText(last.ageMs)} ago`;
  return POINT_STATES[state] ? `${POINT_STATES[state]}; ${age}` : age;
}

/** Strips the `node-` prefix. Commands accept both forms. */
export function shortName(node: string): string {
  return node.replace(/^node-/, "");
}

/** A running transfer, such as `split of kv_0 into kv_67108864: copy, 40 %`. */
export function transferText({ kind, from, to, step, progress }: TransferView): string {
  const done = progress === undefined ? "" : `, ${Math.floor(100 * progress)} %`;
  const target = kind === "move" ? "to another group" : `into ${to}`;
  return `${kind} of ${from} ${target}: ${step}${done}`;
}

/** The shards that a text names. */
const SHARDS_NAMED_MAX = 3;

/** Some of these shards, such as `a_0, b_0, c_0 and 5 more`. */
export function shardsText(shards: readonly string[]): string {
  const left = shards.length - SHARDS_NAMED_MAX;
  const named = shards.slice(0, SHARDS_NAMED_MAX).join(", ");
  return left > 0 ? `${named} and ${count(left)} more` : named;
}

/** A group's name, with some of its shards if it is shared: `RaftKV.Shared.3 (a_0, b_0)`. */
export function groupText(group: {
  readonly name: string;
  readonly shards?: readonly string[] | undefined;
}): string {
  return group.shards === undefined ? group.name : `${group.name} (${shardsText(group.shards)})`;
}

/** Work on a snapshot, such as `a1 sends a snapshot of kv_0 to b2: 40 %`. */
export function snapshotText({ group, node, task, to, progress }: SnapshotView): string {
  const target = to === undefined ? "" : ` to ${shortName(to)}`;
  return `${shortName(node)} ${task}s a snapshot of ${group}${target}: ${Math.floor(100 * progress)} %`;
}

/** Says whether a rollback is possible, and what the next feature level waits for. */
export function upgradeText(view: UpgradeView): string {
  const { featureLevel, newestLevel, rollbackTo, waitsFor, finalizesAt } = view;
  const until = finalizesAt === null ? "" : ` until ${finalizesAt.slice(0, 19)}Z`;
  const unless = view.rollbackWaitsForRestore ? " until the restore is finished or abandoned" : "";
  const rollback =
    rollbackTo === null
      ? `no rollback is possible${unless}`
      : `can roll back to ${rollbackTo}${until}`;
  const next =
    waitsFor.length === 0 ? "" : `; level ${newestLevel} waits for ${waitsFor.join(", ")}`;
  return `feature level ${featureLevel}, ${rollback}${next}`;
}
