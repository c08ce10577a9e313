/** Tag revalidation in the Next.js cache module. */
import { expect, it } from "vitest";
import {
  type NextCacheCommand,
  type NextCacheEntry,
  nextCacheModule,
  REVALIDATIONS,
} from "../../../ts/parts/nextjs/module.ts";
import { WatchedMap } from "../../../ts/shard/cache/watched-map.ts";
import { assertValuePerKey } from "../../../ts/tools/testing/index.ts";

const START = Date.UTC(2030, 0, 1);
const entry: NextCacheEntry = {
  type: "entry",
  content: new Uint8Array([1]),
  tags: ["a"],
  version: 0,
};

/** Runs the module on the `REVALIDATIONS` key, as a shard would. */
class Marks {
  now = START;
  private kept: Parameters<typeof nextCacheModule.command>[0];

  mark(tags: readonly string[], after?: number): void {
    const command = { type: "mark", tags, ...(after === undefined ? {} : { after }) } as const;
    const context = { now: this.now, random: () => 0 };
    [, , this.kept] = nextCacheModule.command(this.kept, 1, REVALIDATIONS, command, context);
  }

  /** The versions below which entries with these tags are expired and stale. */
  of(...tags: readonly string[]): unknown {
    const context = { now: this.now, random: () => 0 };
    const kept = this.kept as NonNullable<typeof this.kept>;
    const [status] = nextCacheModule.query(kept, 1, REVALIDATIONS, tags, context);
    const counted = (version: number) => version && version - START;
    return status.type === "standing" && [status.gone, status.stale].map(counted);
  }
}

it("passes the module check", () => {
  const mark = (random: () => number): NextCacheCommand => ({
    ...{ type: "mark", tags: [random() < 0.5 ? "a" : "b"] },
    ...(random() < 0.5 ? {} : { after: 10 }),
  });
  assertValuePerKey(nextCacheModule, {
    keys: [REVALIDATIONS],
    commands: mark,
    queries: [["a", "b"]],
  });
  assertValuePerKey(nextCacheModule, {
    ...{ keys: ["page"], queries: [[]] },
    commands: [{ type: "set", entry, lifetime: 10 }],
  });
});

it("expires revalidated entries immediately or after a stale period", () => {
  const marks = new Marks();
  marks.mark(["a", "b"]);
  marks.mark(["b", "c"], 100);
  expect([marks.of("a"), marks.of("b"), marks.of("c"), marks.of("d")]).toEqual([
    ...[
      [1, 1],
      [1, 2],
      [0, 2],
      [0, 0],
    ],
  ]);
  expect(marks.of("a", "c")).toEqual([1, 2]);
  marks.now += 60;
  // This does not postpone the expiry of entries that are already stale.
  marks.mark(["c"], 100);
  marks.now += 40;
  // Versions follow the clock, so that a restore of an older counter does not repeat them.
  expect([marks.of("b"), marks.of("c")]).toEqual([
    [2, 2],
    [60, 60],
  ]);
  marks.mark(["b"], 100);
  expect(marks.of("b")).toEqual([2, 100]);
});

it("evicts old marks and expires the entries they may cover", () => {
  const marks = new Marks();
  marks.mark(["first"]);
  marks.mark(["second"]);
  marks.mark(["first"]);
  marks.mark(Array.from({ length: 49_999 }, (_, at) => `${at}`));
  expect([marks.of("first"), marks.of("second"), marks.of("other")]).toEqual([
    ...[
      [3, 3],
      [2, 0],
      [2, 0],
    ],
  ]);
});

it.each([
  [100, ["new"]],
  [50_000, ["new", "0"]],
])("writes only the marked and evicted tags out of %i", (count, written) => {
  const tags = new WatchedMap();
  for (let at = 0; at < count; at++) {
    WatchedMap.fill(tags, at, `${at}`, { gone: at, stale: at, goesAt: Number.POSITIVE_INFINITY });
  }
  const notes = WatchedMap.trackingOf(tags);
  notes.isWatching = true;
  const kept = { type: "marks", last: count, floor: 0, tags: tags as never } as const;
  const context = { now: START, random: () => 0 };
  const command = { type: "mark", tags: ["new"] } as const;
  const [, , next] = nextCacheModule.command(kept, 1, REVALIDATIONS, command, context);
  // Another object would be checked as a whole.
  expect(next === kept).toBe(true);
  expect(notes.touched.size).toBe(written.length);
  expect([...notes.touched.keys()]).toEqual(written);
});

it("takes a mark of 0.4.0, which has no time, as later than any build", () => {
  const tags = new Map([["old", { gone: 5, stale: 5, goesAt: Number.POSITIVE_INFINITY }]]);
  const stored = { type: "marks", last: 5, floor: 0, tags } as const;
  const context = { now: START, random: () => 0 };
  const statusOf = (tag: string) =>
    nextCacheModule.query(stored, 1, REVALIDATIONS, [tag], context)[0];
  expect(statusOf("old")).toMatchObject({ goneTime: Number.POSITIVE_INFINITY });
  expect(statusOf("other")).toMatchObject({ goneTime: 0, staleTime: 0 });
  nextCacheModule.command(stored, 1, REVALIDATIONS, { type: "mark", tags: ["old"] }, context);
  expect(statusOf("old")).toMatchObject({ goneTime: START, staleTime: START });
});
