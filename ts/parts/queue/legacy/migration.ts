/** Migrates the pages of the legacy layout (`pages.ts`). */
import { HEAD_KEY, type QueueKey } from "../archive/keys.ts";
import type { QueueConnection } from "../connection.ts";
import type { QueueCommand } from "../module.ts";
import { PAGE_PREFIX, type Page } from "./pages.ts";

/** The commands of one transaction of the migration. */
interface MigrationStep {
  readonly commands: readonly (readonly [QueueKey, QueueCommand])[];
  readonly isLast: boolean;
}

/** The minimum interval between warnings about a stalled queue. */
const WARN_INTERVAL_MS = 60_000;
const ORPHANS_MAX = 500;
const REMOVE_PAGE = { type: "remove page" } as const;

/** Plans the moves that load pages into the head. */
export class PageMigration {
  private readonly connection: QueueConnection;
  private silentUntil = 0;

  constructor(connection: QueueConnection) {
    this.connection = connection;
  }

  /**
   * Returns the commands that load the first page or, if there is none, delete the pages that
   * crashed processes left behind. Returns `null` if the first page is missing.
   */
  async nextStep(first: string | undefined): Promise<MigrationStep | null> {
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

  /** A restore may still supply a missing page, so it is not skipped automatically. */
  private async warnIfMissing(name: string): Promise<boolean> {
    if (!(await this.isReferenced(name))) return false;
    if (performance.now() < this.silentUntil) return true;
    this.silentUntil = performance.now() + WARN_INTERVAL_MS;
    const message =
      `The queue ${this.connection.keyspace.name} cannot deliver waiting jobs: a key with some of ` +
      "them is missing. Unless a restore is in progress, restore the queue with exact. If no " +
      "backup has that key, skipMissing() abandons its jobs.";
    process.emitWarning(message, "RaftKV");
    return true;
  }

  /** Replaces each referenced but missing page with an empty one. Returns their number. */
  async skipMissing(): Promise<number> {
    let skipped = 0;
    for (const name of (await this.connection.query<string[]>("pages")) ?? []) {
      if ((await this.readPage(name)) !== undefined || !(await this.isReferenced(name))) continue;
      await this.connection.keyspace.command(keyOf(name), { type: "write page", jobs: [] });
      skipped++;
    }
    return skipped;
  }

  private readPage(name: string): Promise<Page | undefined> {
    return this.connection.query("page", keyOf(name));
  }

  private async isReferenced(name: string): Promise<boolean> {
    return (await this.connection.query<string[]>("pages"))?.includes(name) === true;
  }
}

function keyOf(page: string): string {
  return PAGE_PREFIX + page;
}
