/** Takes backups and exports of the running shop, notices its restore points, and checks each. */
import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { inspect } from "node:util";
import { RaftFleet } from "raft-kv";
import { onTestFinished } from "vitest";
import { eventually, sleep } from "../../../integration/node/support/waiting.ts";
import type { Fault } from "../../nemesis.ts";
import type { ChaosNode } from "../../support/chaos-node.ts";
import { anyOf } from "../feature.ts";
import { PRODUCTS } from "../models.ts";
import { KEYSPACES } from "../shop.ts";
import { ADMIN, CliFailed, runCli } from "./cli.ts";
import { type Copy, judgeCopy, type Verdict } from "./fresh-node.ts";
import type { Mark, Timeline } from "./timeline.ts";

/** Each point costs a fresh node. */
const POINT_EVERY_MS = 15_000;
const POINT_POLL_MS = 500;
/** From the start of a fault to a backup or an export. */
const DELAY_MS_MAX = 2_000;
const REASON_CHARACTERS = 300;
const FRESH_NODES_MAX = 3;
/** The keyspaces that have invariants of their own, in turn. */
const EXPORTED = ["accounts", "orders", "accounts", "products"];

/** The options that the shop's nodes need. No point expires, whatever the clocks do. */
export function archiveOptions(directory: string) {
  const backup = { to: join(directory, "points"), every: POINT_EVERY_MS, keep: "30d" };
  return { backup, admin: ADMIN, workflowLockPeriod: 5_000 };
}

export type CheckedCopy = Copy & Verdict;

export class Archive {
  private readonly nodes: readonly ChaosNode[];
  private readonly directory: string;
  private readonly timeline: Timeline;
  private readonly unchecked: Copy[] = [];
  private readonly checked: CheckedCopy[] = [];
  private readonly problems: string[] = [];
  private readonly pointIds = new Set<string>();
  private taking: Promise<unknown> = Promise.resolve();
  private haveClocksMoved = false;
  private files = 0;
  private exports = 0;

  constructor(nodes: readonly ChaosNode[], directory: string, timeline: Timeline) {
    this.nodes = nodes;
    this.directory = directory;
    this.timeline = timeline;
    mkdirSync(join(directory, "copies"));
    const ended = new AbortController();
    onTestFinished(() => ended.abort());
    this.followPoints(ended.signal).catch((error) => this.problems.push(inspect(error)));
  }

  /** A path for a new backup or export. */
  newLocation(kind: Copy["kind"]): string {
    return join(this.directory, "copies", `${kind}-${this.files++}`);
  }

  /** Starts a backup and an export, each through any node. A fault may make them fail. */
  copyDuring(faults: readonly Fault[]): void {
    this.haveClocksMoved ||= faults.some(({ name }) => name === "wall clock");
    const attempts = (["backup", "export"] as const).map(async (kind) => {
      await sleep(Math.random() * DELAY_MS_MAX);
      await this.take(kind, anyOf(this.nodes)).catch((error: unknown) => {
        // An error that is not the CLI's comes from a node that is down.
        if (error instanceof CliFailed && !error.isTransient) this.problems.push(error.message);
        else console.log(`no ${kind}: ${String(error).trim().slice(0, REASON_CHARACTERS)}`);
      });
    });
    this.taking = Promise.all([this.taking, ...attempts]);
  }

  /** Adds a new whole point, an export by prefix, and the copies that the faults did not allow. */
  async complete(): Promise<void> {
    const before = this.unchecked.length;
    for (const kind of ["backup", "export"] as const)
      if (!this.checked.some((it) => it.kind === kind)) await this.take(kind, anyOf(this.nodes));
    await this.take("export", anyOf(this.nodes), anyOf(PRODUCTS)[0]);
    await eventually("a whole restore point after the last fault", () =>
      this.unchecked.slice(before).some((it) => it.kind === "point" && it.lacking.length === 0),
    );
  }

  /** Checks every new copy in a fresh node. Returns the violations. */
  async check(): Promise<string[]> {
    await this.taking;
    const waiting = this.unchecked.splice(0);
    const checkWaiting = async () => {
      for (let copy = waiting.shift(); copy !== undefined; copy = waiting.shift())
        await this.checkOne(copy);
    };
    await Promise.all(Array.from({ length: FRESH_NODES_MAX }, checkWaiting));
    return this.problems.splice(0);
  }

  /** The newest checked copy of this kind that has the whole shop. */
  newestWhole(kind: Copy["kind"]): CheckedCopy | undefined {
    return this.checked.findLast(
      (it) => it.kind === kind && it.keyspaces.length === KEYSPACES.length,
    );
  }

  summary(): string {
    const labelOf = ({ kind, lacking }: Copy) =>
      kind === "point" && lacking.length > 0 ? "partial point" : kind;
    return [...Map.groupBy(this.checked, labelOf)]
      .map(([label, all]) => `${all.length} ${label}s`)
      .join(", ");
  }

  /** Takes a copy with the CLI. The next `check` restores it. */
  async take(kind: "backup" | "export", node: ChaosNode, category?: string): Promise<void> {
    const address = await node.call<string | null>("adminAddress");
    if (address === null) throw new Error(`node ${node.index} is still starting`);
    const location = this.newLocation(kind);
    const next = kind === "export" ? EXPORTED[this.exports++ % EXPORTED.length] : undefined;
    const only = category === undefined ? next : "products";
    const flags = only === undefined ? [] : ["--keyspace", only];
    if (category !== undefined) flags.push("--prefix", JSON.stringify([category]));
    const mark = this.timeline.mark();
    await runCli(address, [kind, location, ...flags], node.nodeEnv);
    const lacking = only === undefined ? [] : KEYSPACES.filter((name) => name !== only);
    this.unchecked.push({ kind, location, lacking, category, span: this.timeline.spanSince(mark) });
  }

  private async checkOne(copy: Copy): Promise<void> {
    const time = copy.time === undefined ? "" : ` of ${new Date(copy.time).toISOString()}`;
    const what = `in the ${copy.kind} ${copy.location}${time}`;
    try {
      const verdict = await judgeCopy(copy, this.timeline.folder, this.haveClocksMoved);
      this.problems.push(...verdict.violations.map((text) => `${what}: ${text}`));
      this.checked.push({ ...copy, ...verdict });
    } catch (error) {
      this.problems.push(`${what}: ${inspect(error)}`);
    }
  }

  /**
   * Faults move the clocks, so a point's time does not tell what it must hold. But it began after
   * its predecessor was written, and so after any listing that lacked the predecessor.
   */
  private async followPoints(signal: AbortSignal): Promise<void> {
    const { to } = archiveOptions(this.directory).backup;
    let beforeListing: Mark = this.timeline.mark();
    let beforePredecessor = beforeListing;
    for (; !signal.aborted; await sleep(POINT_POLL_MS)) {
      const mark = this.timeline.mark();
      const points = existsSync(to) ? await RaftFleet.admin.restorePoints(to) : [];
      for (const { id, location, time, omitted = [] } of points) {
        if (this.pointIds.has(id)) continue;
        this.pointIds.add(id);
        const lacking = KEYSPACES.filter((name) => omitted.includes(name));
        const span = this.timeline.spanSince(beforePredecessor);
        this.unchecked.push({ kind: "point", location, time, lacking, span });
        beforePredecessor = beforeListing;
      }
      beforeListing = mark;
    }
  }
}
