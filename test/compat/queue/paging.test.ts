/** The legacy layout, which a queue uses while older nodes are in the cluster. */
import { setImmediate } from "node:timers/promises";
import { expect, it, vi } from "vitest";
import type { QueueKeyspace, Transactor } from "../../../ts/parts/queue/connection.ts";
import { type JobOptions, newJob } from "../../../ts/parts/queue/job.ts";
import {
  type QueueCommand,
  type QueueQuery,
  queueModule,
  type WorkResult,
} from "../../../ts/parts/queue/module.ts";
import { QueueStore } from "../../../ts/parts/queue/store.ts";
import { sleep } from "../../integration/node/support/waiting.ts";
import { START } from "../../integration/parts/queue-harness.ts";

const HOURS = 2 * 3_600_000;

/** Awaited before each call of a process, to delay it. */
type Interceptor = (call: QueueCommand["type"]) => unknown;

function large(count: number, options?: JobOptions) {
  return Array.from({ length: count }, () => newJob("x".repeat(100_000), options));
}

/** An in-memory keyspace with a queue large enough for paging. */
class MemoryKeyspace {
  now = START;
  readonly values = new Map<string, Parameters<typeof queueModule.query>[0]>();

  constructor() {
    this.command("queue", { type: "add", jobs: large(50), isAgain: true });
  }

  /** The referenced pages and the stored pages. */
  get pages(): [needed: string[], kept: string[]] {
    const needed = (this.query("queue", "pages") as string[]).map((name) => `page ${name}`);
    return [needed.sort(), [...this.values.keys()].filter((key) => key !== "queue").sort()];
  }

  /** Opens the store of another process. */
  open(way: Interceptor = () => {}): QueueStore {
    return new QueueStore(
      {} as Transactor,
      {
        command: async (key: string, command: QueueCommand) => {
          await way(command.type);
          return this.command(key, command);
        },
        query: async (key: string, query: QueueQuery) => this.query(key, query),
      } as unknown as QueueKeyspace,
    );
  }

  command(key: string, command: QueueCommand): unknown {
    const before = this.values.get(key);
    const [answer, , next] = queueModule.command(before, 1, key, command, this.context());
    if (next === undefined) this.values.delete(key);
    else this.values.set(key, next);
    return answer;
  }

  query(key: string, query: QueueQuery): unknown {
    const value = this.values.get(key);
    return value && queueModule.query(value, 1, key, query, this.context())[0];
  }

  private context() {
    return { now: this.now, random: Math.random };
  }
}

/** Blocks one kind of call until it is opened. */
function gate(held: Parameters<Interceptor>[0]): { way: Interceptor; open(): void } {
  let open = (): void => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { way: (call) => call === held && opened, open };
}

/** Completes the previous jobs and leases more. */
function work(store: QueueStore, want: number, before?: WorkResult): Promise<WorkResult> {
  const done = before?.jobs.map(([job]) => [job, before.token] as const) ?? [];
  return store.command({ type: "work", ends: { done, failed: [], back: [] }, want, lease: HOURS });
}

async function expectNoOrphans(keys: MemoryKeyspace): Promise<void> {
  await sleep(10);
  const [needed, kept] = keys.pages;
  expect(needed).not.toEqual([]);
  expect(kept).toEqual(needed);
}

it("keeps pages that an older release suspects to be orphans", async () => {
  const keys = new MemoryKeyspace();
  await keys.open().pager.pageAllOut();
  keys.now += HOURS;
  for (const key of keys.pages[1]) keys.command(key, { type: "remove page", isUnknown: true });
  await expectNoOrphans(keys);
});

it("warns of a missing page but not of one that was already loaded", async () => {
  using warn = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const keys = new MemoryKeyspace();
  await keys.open().pager.pageAllOut();
  const [first, second] = keys.query("queue", "pages") as [string, string];
  for (const _process of [1, 2]) await keys.open().pager.loadPages(first);
  expect(warn).not.toHaveBeenCalled();
  keys.values.delete(`page ${second}`);
  await keys.open().pager.loadPages(second);
  expect(warn.mock.calls).toEqual([[expect.stringContaining("restore"), "RaftKV"]]);
});

it("admits jobs in call order, including those in flight when the queue fills", async () => {
  const keys = new MemoryKeyspace();
  const [late, paging] = [gate("add"), gate("write page")];
  let adds = 0;
  const store = keys.open((call) =>
    call === "add" && ++adds === 2 ? late.way(call) : paging.way(call),
  );
  keys.command("queue", { type: "add", jobs: large(60), isAgain: true });
  const added = [store.add(large(20)), store.add(large(1))];
  await sleep(1);
  added.push(store.add(large(1)));
  late.open();
  await sleep(1);
  paging.open();
  expect((await Promise.all(added)).map(([first]) => first)).toEqual([111, 131, 132]);
});

it.each([
  ["makes room", undefined, []],
  ["stays full", { delay: HOURS }, ["OVERLOADED"]],
])("catches up with continuous adds when a full queue %s", async (_how, options, codes) => {
  const keys = new MemoryKeyspace();
  keys.values.clear();
  keys.command("queue", { type: "add", jobs: large(125, options), isAgain: true });
  // Each command takes one event-loop turn, during which five more jobs arrive.
  const store = keys.open(() => setImmediate());
  const numbers: number[] = [];
  const failures: string[] = [];
  for (let call = 0; call < 1_000; call++) {
    store.add([newJob("x".repeat(10_000), options)]).then(
      ([number]) => (numbers[call] = number!),
      ({ code }) => failures.push(code),
    );
    if (call % 5 === 0 && call > 20) await setImmediate();
  }
  expect(numbers.length + failures.length).toBeGreaterThan(950);
  expect([...numbers]).toEqual(Array.from(numbers, (_, call) => 126 + call));
  expect([...new Set(failures)]).toEqual(codes);
});

it("pages large jobs out and in by batches, preserving order", async () => {
  const keys = new MemoryKeyspace();
  const store = keys.open();
  await store.add(large(70));
  await expectNoOrphans(keys);
  expect(keys.pages[0].length).toBeGreaterThan(3);
  const given: number[] = [];
  const brought: number[] = [];
  for (let answer: WorkResult | undefined; given.length < 120; ) {
    answer = await work(store, 10, answer);
    const { page, more = [], jobs } = answer;
    given.push(...jobs.map(([job]) => job));
    if (page === null) continue;
    const before = keys.pages[0].length;
    await store.pager.loadPages(page, ...more);
    brought.push(before - keys.pages[0].length);
  }
  expect(given).toEqual(Array.from(given, (_, at) => at + 1));
  expect(brought[0]).toBeGreaterThan(3);
  expect(keys.pages).toEqual([[], []]);
});

it("backs off from paging after losing a race", async () => {
  const keys = new MemoryKeyspace();
  const { way, open } = gate("release");
  const calls = vi.fn(way);
  const slow = keys.open(calls);
  await slow.add(large(20));
  await keys.open().pager.pageAllOut();
  open();
  await expectNoOrphans(keys);
  calls.mockClear();
  await slow.add(large(50));
  await setImmediate();
  expect(calls.mock.calls).toEqual([["add"]]);
});

it("reserves space for new jobs when loading pages into a nearly full queue", async () => {
  const keys = new MemoryKeyspace();
  const store = keys.open();
  await store.add(large(50));
  await store.pager.pageAllOut();
  await store.add(large(90, { delay: HOURS }));
  const all = await work(store, 100);
  keys.now += 1_000;
  const { page, more = [] } = await work(store, 100, all);
  await store.pager.loadPages(page!, ...more);
  expect(await store.add(large(20))).toHaveLength(20);
});
