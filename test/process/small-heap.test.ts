/** A program with little memory and much data. */
import { expect, it } from "vitest";
import { run, scratchDirectory } from "./support/programs.ts";

const SMALL_HEAP = { NODE_OPTIONS: "--max-old-space-size=64" };

it("keeps more than V8's heap has room for", async () => {
  const output = await run("larger-than-heap.mjs", [scratchDirectory()], SMALL_HEAP);
  expect(output).toBe("16000 of 16000 are right\n");
});

it.each([
  ["a text that was cut from a long one", "text"],
  ["such texts in a large Map", "entry"],
  ["a large Map that has grown", "grown"],
  ["a long text that a command has left as it was", "same"],
  ["many small arrays", "pairs"],
  ["those in a large Map", "pairs in an entry"],
])("is not ended by values that take more than they seem to: %s", async (_name, what) => {
  const output = await run("larger-than-it-seems.mjs", [scratchDirectory(), what], SMALL_HEAP);
  expect(output).toBe("100 of 100 are there\n");
});

it("counts the objects of values that a module without copies has made", async () => {
  const output = await run("uncopied-pairs.mjs", [scratchDirectory()], SMALL_HEAP);
  expect(output).toBe("600 of 600 are there\n");
});

it("keeps nothing for each shard of the large values that it had", async () => {
  const environment = { NODE_OPTIONS: "--expose-gc" };
  const output = await run("large-values.mjs", [scratchDirectory()], environment);
  expect(Number.parseFloat(output)).toBeLessThan(40);
});

it("has commands on more large values than the heap has room for wait, in their order", async () => {
  const output = await run("many-large-at-once.mjs", [scratchDirectory()], SMALL_HEAP);
  expect(output).toBe("a ab\nabc abcd\n");
});

it("keeps no more results of commands than the heap has room for", async () => {
  const output = await run("large-results.mjs", [scratchDirectory()], SMALL_HEAP);
  expect(output).toBe("300 are answered\n300 are answered\n");
});

it("keeps no more arguments of commands than the heap has room for", async () => {
  expect(await run("large-arguments.mjs", [scratchDirectory()], SMALL_HEAP)).toBe("50000\n150\n");
});

it("reads no more of what a hook has yet to do than the heap has room for", async () => {
  expect(await run("hook-behind.mjs", [scratchDirectory()], SMALL_HEAP)).toBe("told of 300\n");
});

it("restores short values over long ones", async () => {
  const output = await run("restore-over-large.mjs", [scratchDirectory()], SMALL_HEAP);
  expect(output).toBe("300 have 3 letters again\n");
});

it("goes through long keys", async () => {
  expect(await run("long-keys.mjs", [scratchDirectory()], SMALL_HEAP)).toBe("the sum is 3300\n");
});
