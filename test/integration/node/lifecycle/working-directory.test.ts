/** Resolution of a relative `dataDir`. */
import { existsSync, mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, it } from "vitest";
import { needsUnix } from "../../../platform.ts";
import { add, KEYS, open } from "../support/counters.ts";
import { coreOf } from "../support/internals.ts";
import { scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const FIRST = process.cwd();

afterEach(() => process.chdir(FIRST));

it("a relative data directory is unaffected by a later chdir", async () => {
  process.chdir(scratchDirectory());
  const node = await open("data");
  process.chdir(scratchDirectory());
  await add(node, Array.from(Array(KEYS).keys()), 1);
  await eventually("a snapshot", () => coreOf(node).engine.statistics().snapshots > 0);
  expect((await node.fleet.admin.status()).problems).toEqual([]);
  await node.close();
});

it("a relative data directory resolves through symlinks as the operating system does", async (context) => {
  needsUnix(context, "symbolic links");
  process.chdir(scratchDirectory());
  mkdirSync("releases/1", { recursive: true });
  symlinkSync("releases/1", "current");
  await (await open("current/../data")).close();
  expect(existsSync(join("releases", "data", "format"))).toBe(true);
});
