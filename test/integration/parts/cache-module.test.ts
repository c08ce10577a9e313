/** The cache module, including commands that arrive late. */
import { expect, it } from "vitest";
import {
  type CacheCommand,
  type CacheRecord,
  cacheModule,
  type Entry,
} from "../../../ts/parts/cache/module.ts";
import { assertValuePerKey } from "../../../ts/tools/testing/index.ts";

const entry = (id: string): Entry => ({ type: "entry", id, value: { of: id }, tags: [["a", "1"]] });

const commands = ["1", "2"].flatMap((id): CacheCommand[] => [
  { type: "set", entry: entry(id), lifetime: 10 },
  { type: "fill", entry: entry(id), lifetime: 10 },
  { type: "lease", id, stale: null, lifetime: 10 },
  { type: "lease", id, stale: "1", lifetime: 10 },
  { type: "renew", id, lifetime: 10 },
  { type: "release", id },
]);

it("passes the module check", () => {
  assertValuePerKey(cacheModule, {
    keys: ["lamp", "chair"],
    commands: [
      ...commands,
      { type: "set", entry: entry("3"), lifetime: 10, size: 50 },
      ...[0, 2 ** 50].flatMap((at): CacheCommand[] => [
        { type: "use", agedBefore: at },
        { type: "trim", usedBy: at },
      ]),
      { type: "remove" },
      { type: "clear" },
    ],
    queries: [null, "use"],
  });
  assertValuePerKey(cacheModule, {
    keys: [["tag", "a"]],
    commands: [{ type: "tag", version: "1", lifetime: 10 }, { type: "remove" }, { type: "clear" }],
    queries: [null],
  });
});

it("applies conditional commands only with the matching lease or entry id", () => {
  const run = (kept: CacheRecord | undefined, command: CacheCommand) => {
    const context = { now: 1e12, random: () => 0, endsAt: 1e12 + 5 };
    const [did, , next] = cacheModule.command(kept, 1, "lamp", command, context);
    return [did, next, context.endsAt - context.now];
  };
  const [one, two] = [entry("1"), entry("2")];
  const lease: CacheRecord = { type: "lease", id: "1" };
  const [set, fill, take, over, renew, release] = commands as [
    ...[CacheCommand, CacheCommand, CacheCommand, CacheCommand, CacheCommand, CacheCommand],
  ];
  expect(run(lease, fill)).toEqual([true, one, 10]);
  expect(run(lease, renew)).toEqual([true, lease, 10]);
  expect(run(lease, release)).toEqual([true, undefined, 5]);
  for (const kept of [undefined, two, { type: "lease", id: "2" }] as const) {
    for (const late of [fill, renew, release]) expect(run(kept, late)).toEqual([false, kept, 5]);
    expect(run(kept, set)).toEqual([true, one, 10]);
  }
  expect(run(undefined, take)).toEqual([true, lease, 10]);
  expect(run(one, over)).toEqual([true, lease, 10]);
  for (const kept of [one, two, lease]) expect(run(kept, take)).toEqual([false, kept, 5]);
  expect(run(two, over)).toEqual([false, two, 5]);
});
