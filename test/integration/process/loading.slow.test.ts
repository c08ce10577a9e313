/** The built package loads as an ES module and as CommonJS, and both share one default node. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, it } from "vitest";
import { run, scratchDirectory } from "./support/programs.ts";

const NATIVE = fileURLToPath(new URL("../../../native", import.meta.url));
const DIST = fileURLToPath(new URL("../../../dist", import.meta.url));

it("ESM and CommonJS imports share one default node", async () => {
  expect(JSON.parse(await run("both-ways.mjs"))).toEqual({
    value: "value",
    names: ["k"],
    oneErrorClass: true,
    sameNames: true,
    defaultExport: false,
  });
});

it("the package works in a CommonJS program", async () => {
  expect(await run("required.cjs")).toBe("value\nNO_SUCH_KEYSPACE\n");
});

it("the CommonJS bundles use strict mode, like the sources", () => {
  const files = readdirSync(DIST, { recursive: true, encoding: "utf8" });
  const isLax = (file: string) =>
    file.endsWith(".cjs") && !readFileSync(join(DIST, file), "utf8").startsWith('"use strict";');
  expect(files.filter(isLax)).toEqual([]);
});

it("values keep all properties when Object.prototype is frozen", async () => {
  const data = '{"constructor":"Ferrari","parts":{"toString":1,"valueOf":2}}\n';
  expect(await run("frozen-prototypes.mjs")).toBe(data + data);
});

/** Returns the error from loading the addon at `path`. */
async function loadedFrom(path: string): Promise<Record<string, string>> {
  const output = await run("cannot-load.mjs", [], { NAPI_RS_NATIVE_LIBRARY_PATH: path });
  return JSON.parse(output) as Record<string, string>;
}

it("the error for a missing binary names the platform and the remedy", async () => {
  const error = await loadedFrom("/nowhere/raft-kv.node");
  expect(error).toMatchObject({ name: "RaftKVError", code: "INTERNAL", action: "fix" });
  expect(error.message).toContain(`${process.platform}-${process.arch}`);
  expect(error.message).toContain("NAPI_RS_NATIVE_LIBRARY_PATH is /nowhere/raft-kv.node");
});

it("a binary of another version is rejected with both versions named", async () => {
  const binary = readdirSync(NATIVE).find((name) => name.endsWith(".node"));
  const old = join(scratchDirectory(), "old.cjs");
  const real = JSON.stringify(join(NATIVE, String(binary)));
  writeFileSync(old, `module.exports = { ...require(${real}), version: () => "0.0.9" };`);
  const error = await loadedFrom(old);
  expect(error).toMatchObject({ code: "INTERNAL", action: "fix" });
  expect(error.message).toMatch(/engine is version 0\.0\.9, but raft-kv is version \d/);
});
