/** The leader encodes the values of locks and caches once, into the log entry. */
import { expect, it, vi } from "vitest";
import { openCache, openLocks } from "../../../ts/parts/index.ts";
import { Savepoint } from "../../../ts/shard/cache/cached-key.ts";
import { Admission } from "../../../ts/shard/leader/write/proposals.ts";
import { openNode } from "../node/support/nodes.ts";

it("takes no savepoint for a new lock or cache entry", async () => {
  const { kv } = await openNode();
  const locks = await openLocks("locks", { kv });
  const cache = await openCache("cache", { kv, lifetime: 60_000 });
  using save = vi.spyOn(Savepoint.prototype, "save");
  await locks.run("till", () => {});
  const lamp = await cache.wrap("lamp", () => ({ colours: ["red"] }));
  expect(save).not.toHaveBeenCalled();
  // No caller shares the cached object.
  lamp.colours.push("blue");
  (await cache.get<typeof lamp>("lamp"))?.colours.push("green");
  expect(await cache.get("lamp")).toEqual({ colours: ["red"] });
});

it("counts a large local argument for backpressure as soon as its command has run", async () => {
  const { kv } = await openNode();
  const cache = await openCache("cache", { kv, lifetime: 60_000 });
  const { ran } = Admission.prototype;
  let bytes = 0;
  using _ = vi.spyOn(Admission.prototype, "ran").mockImplementation(function (
    this: Admission,
    key,
    before,
  ) {
    bytes = Math.max(bytes, key.extraBytes);
    ran.call(this, key, before);
  });
  await cache.wrap("lamps", () => Array.from({ length: 10_000 }, () => ({})));
  expect(bytes).toBeGreaterThan(20_000);
});
