/** A program with little memory and much data. */
import { expect, it } from "vitest";
import { run, scratchDirectory } from "./support/programs.ts";

it("keeps more than V8's heap has room for", async () => {
  const environment = { NODE_OPTIONS: "--max-old-space-size=64" };
  const output = await run("larger-than-heap.mjs", [scratchDirectory()], environment);
  expect(output).toBe("16000 of 16000 are right\n");
});
