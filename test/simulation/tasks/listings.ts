/** Ordered listings of the main keyspace, checked against its queries. */
import type { Calls } from "../calls.ts";
import { checkVisible } from "../invariants/visible.ts";
import type { Task, TaskProcess, TaskRunner } from "./runner.ts";

/** How often a key is listed and queried while one command on it is in flight. */
const ROUNDS_MAX = 40;
/** The longest delay between two rounds. The engine is ahead of its runtime for less than this. */
const ROUND_MS_MAX = 0.5;

/** A listing counts as a query of every key within its bounds (docs/guide/listing.md). */
export class ListingTasks {
  private readonly tasks: TaskRunner;
  private readonly calls: Calls;
  /** In key order. */
  private readonly keys: readonly string[];

  constructor(tasks: TaskRunner, calls: Calls, keys: readonly string[]) {
    this.tasks = tasks;
    this.calls = calls;
    this.keys = keys.toSorted();
  }

  all(): Task[] {
    return [
      { name: "list pages", pause: 300, mustProgress: true, work: (site) => this.listPages(site) },
      { name: "list a key that changes", pause: 50, work: (site) => this.listWritten(site) },
    ];
  }

  private listPages(site: TaskProcess): Promise<void> {
    const { chance } = this.tasks;
    const keys = this.keys.slice(Math.floor(chance.between(0, this.keys.length)));
    return this.list(site, keys, { limit: chance.pick([2, 7, 100])!, reverse: chance.chance(0.5) });
  }

  private async listWritten(site: TaskProcess): Promise<void> {
    const { calls, tasks } = this;
    const key = tasks.chance.pick(this.keys)!;
    let isWritten = false;
    void calls.command(site.keyspace, site.process, key).then(() => {
      isWritten = true;
    });
    for (let left = ROUNDS_MAX; left > 0 && !isWritten; left--) {
      await this.list(site, [key], {});
      await calls.query(site.keyspace, key);
      await tasks.sleep(site, ROUND_MS_MAX);
    }
  }

  /** Lists consecutive keys. */
  private async list(
    { keyspace }: TaskProcess,
    keys: readonly string[],
    options: { readonly limit?: number; readonly reverse?: boolean },
  ): Promise<void> {
    const { calls } = this;
    const unlisted = new Map(keys.map((key) => [key, calls.acknowledgedOn(key)]));
    const bounds = { start: keys[0]!, end: `${keys.at(-1)}\0`, query: "get" } as const;
    let cursor: string | undefined;
    do {
      const page = await keyspace.list({ ...bounds, ...options, cursor });
      for (const { key, value } of page.entries) {
        const before = unlisted.get(key);
        if (before === undefined) throw new Error(`${key} is listed twice, or out of bounds`);
        unlisted.delete(key);
        calls.observed(key, before, value);
      }
      ({ cursor } = page);
    } while (cursor !== undefined);
    for (const [key, before] of unlisted) checkVisible(key, before, []);
  }
}
