/** A process's side of the legacy layout (`pages.ts`), and the migration from it. */
import { randomUUID } from "node:crypto";
import { HEAD_KEY, type QueueKey } from "../archive/keys.ts";
import type { QueueConnection } from "../connection.ts";
import { customIdOf } from "../job.ts";
import type { QueueCommand } from "../module.ts";
import { PAGE_PREFIX } from "./commands.ts";
import type { NewPage, NewPages, Page, PageTask } from "./pages.ts";

/** The commands of one transaction of the migration. */
interface MigrationStep {
  readonly commands: readonly (readonly [QueueKey, QueueCommand])[];
  readonly isLast: boolean;
}

/** The pause in background paging after finding nothing to page out or losing a race. */
const QUIET_MS = 1_000;
/** The minimum interval between warnings about a stalled queue. */
const WARN_INTERVAL_MS = 60_000;
const ORPHANS_MAX = 500;
const REMOVE_PAGE = { type: "remove page", isUnknown: false } as const;

/** Moves jobs between the head and its pages. Safe to run in several processes at once. */
export class LegacyPager {
  private readonly connection: QueueConnection;
  private pagingOut: Promise<boolean> | undefined;
  private quietUntil = 0;
  private silentUntil = 0;

  constructor(connection: QueueConnection) {
    this.connection = connection;
  }

  /**
   * Returns the commands that load the first page or, if there is none, delete the pages that
   * crashed processes left behind. Returns `null` if the first page is missing.
   */
  async nextMigrationStep(first: string | undefined): Promise<MigrationStep | null> {
    if (first === undefined) return this.deleteOrphans();
    const jobs = await this.readPage(first);
    if (jobs === undefined) {
      // If it is no longer referenced, the caller's view is outdated and its move will fail.
      return (await this.warnIfMissing(first)) ? null : { commands: [], isLast: false };
    }
    const bring = { type: "bring", name: first, jobs } as const;
    const commands = [[HEAD_KEY, bring] as const, [keyOf(first), REMOVE_PAGE] as const];
    return { commands, isLast: false };
  }

  private async deleteOrphans(): Promise<MigrationStep> {
    const commands: (readonly [QueueKey, QueueCommand])[] = [];
    const range = { start: PAGE_PREFIX, end: `${PAGE_PREFIX}\uffff`, limit: ORPHANS_MAX };
    for await (const { key } of this.connection.scan<string>(range)) {
      if (commands.push([key, REMOVE_PAGE]) === ORPHANS_MAX) return { commands, isLast: false };
    }
    return { commands, isLast: true };
  }

  /** Performs the paging that the head has assigned to a worker, if any. */
  perform({ page, more = [], noRoom }: PageTask): Promise<void> | undefined {
    if (noRoom === "warn") {
      this.warn(
        "it is full of jobs that are dead or awaiting a retry. Finish upgrading all nodes, or " +
          "remove dead ones: see dead().",
      );
    }
    if (noRoom === "relieve") return this.pageAllOut();
    return page === null ? undefined : this.loadPages(page, ...more);
  }

  /** Pages jobs out in the background, unless that was futile a moment ago. */
  pageOutSoon(): void {
    if (performance.now() > this.quietUntil) void this.pageOut().catch(() => {});
  }

  /** Pages out all jobs that qualify. */
  async pageAllOut(): Promise<void> {
    while (await this.pageOut());
  }

  /** Pages out one batch of jobs. Returns `false` if none qualify. */
  pageOut(): Promise<boolean> {
    this.pagingOut ??= this.writePages().finally(() => {
      this.pagingOut = undefined;
    });
    return this.pagingOut;
  }

  private async writePages(): Promise<boolean> {
    const next = await this.connection.query<NewPages | null>("next page");
    if (next === undefined || next === null) {
      this.quietUntil = performance.now() + QUIET_MS;
      return false;
    }
    const { more = [], ...first } = next;
    const written = await Promise.all([first, ...more].map((page) => this.writePage(page)));
    const releases = written.map(async (page) => {
      // If this throws, the outcome is unknown and the page must be kept.
      const isReleased = await this.connection.command<boolean>({ type: "release", ...page });
      if (isReleased) return;
      this.quietUntil = performance.now() + QUIET_MS;
      await this.send(page.name, REMOVE_PAGE);
    });
    await Promise.all(releases);
    return true;
  }

  private async writePage({ jobs, ...page }: NewPage) {
    const name = randomUUID();
    const writtenAt = (await this.send(name, { type: "write page", jobs })) as number;
    return { name, page, writtenAt };
  }

  /** Loads pages into the head, in order. */
  async loadPages(...names: string[]): Promise<void> {
    const pages = await Promise.all(names.map((name) => this.readPage(name)));
    await Promise.all(names.map((name, at) => this.loadPage(name, pages[at])));
  }

  private async loadPage(name: string, jobs: Page | undefined): Promise<void> {
    if (jobs === undefined) await this.warnIfMissing(name);
    else if (await this.connection.command<boolean>({ type: "bring", name, jobs })) {
      await this.send(name, REMOVE_PAGE);
    }
  }

  /** A restore may still supply a missing page, so it is not skipped automatically. */
  private async warnIfMissing(name: string): Promise<boolean> {
    if (!(await this.isReferenced(name))) return false;
    this.warn(
      "a key with some of them is missing. Unless a restore is in progress, restore the queue " +
        "with overwrite. If no backup has that key, skipMissing() abandons its jobs.",
    );
    return true;
  }

  private warn(why: string): void {
    if (performance.now() < this.silentUntil) return;
    this.silentUntil = performance.now() + WARN_INTERVAL_MS;
    const message = `The queue ${this.connection.keyspace.name} cannot deliver waiting jobs: ${why}`;
    process.emitWarning(message, "RaftKV");
  }

  /** Replaces each referenced but missing page with an empty one. Returns their number. */
  async skipMissing(): Promise<number> {
    let skipped = 0;
    for (const name of (await this.connection.query<string[]>("pages")) ?? []) {
      if ((await this.readPage(name)) !== undefined || !(await this.isReferenced(name))) continue;
      await this.send(name, { type: "write page", jobs: [] });
      skipped++;
    }
    return skipped;
  }

  /** Removes a job from a page. Returns whether it existed, or `null` if it has moved. */
  async remove(id: string, job: number, page: string): Promise<boolean | null> {
    const jobs = await this.readPage(page);
    const record = jobs?.find(([number]) => number === job)?.[1];
    const isMatch = record !== undefined && (customIdOf(record) ?? `${job}`) === id;
    if (jobs !== undefined && !isMatch) return false;
    return this.connection.command({ type: "remove from page", id, job, page });
  }

  private readPage(name: string): Promise<Page | undefined> {
    return this.connection.query("page", keyOf(name));
  }

  private async isReferenced(name: string): Promise<boolean> {
    return (await this.connection.query<string[]>("pages"))?.includes(name) === true;
  }

  private send(name: string, command: QueueCommand): Promise<unknown> {
    return this.connection.keyspace.command(keyOf(name), command);
  }
}

function keyOf(page: string): string {
  return PAGE_PREFIX + page;
}
