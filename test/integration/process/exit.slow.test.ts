/** When a node keeps its process alive. */
import { expect, it } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import { run, scratchDirectory, start } from "./support/programs.ts";

it("the process exits after its node closes, on disk and in memory", async () => {
  const directory = scratchDirectory();
  expect(await run("exits-after-close.mjs", [":memory:"])).toBe("count 1\n");
  expect(await run("exits-after-close.mjs", [directory])).toBe("count 1\n");
  expect(await run("exits-after-close.mjs", [directory])).toBe("count 2\n");
});

it("the process exits after its node has left and later calls have completed", async () => {
  const addresses = await freeAddresses(2);
  const end = await start("calls-after-leaving.mjs", addresses).ended;
  expect([end.code, end.errors, end.output]).toEqual([0, "", "count 2\nread 2\n"]);
});

for (const way of ["as it is", "unref-ref"]) {
  it(`an open node (${way}) keeps the process alive until it closes`, async () => {
    const child = start("stays-open.mjs", [":memory:", way]);
    await child.line((line) => line === "open");
    const alive = new Promise((resolve) => setTimeout(resolve, 500, "alive"));
    expect(await Promise.race([alive, child.ended])).toBe("alive");
    child.send("close");
    const end = await child.ended;
    expect([end.code, end.errors]).toEqual([0, ""]);
    expect(end.output).toBe("open\nclosed\n");
  });
}

it("the process exits with an open node after unref()", async () => {
  const directory = scratchDirectory();
  for (const place of [":memory:", directory, directory]) {
    const end = await start("stays-open.mjs", [place, "unref"]).ended;
    expect([end.code, end.signal, end.errors]).toEqual([0, null, ""]);
  }
});
