/** Opening and closing nodes repeatedly leaks no threads, handles or memory. */
import { readdirSync } from "node:fs";
import { describe, expect, it } from "vitest";
import { createNode } from "../../../../ts/index.ts";
import { collectGarbage } from "../../../garbage.ts";
import { counterModule } from "../support/modules.ts";
import { scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

/** The number of rounds that the allocator and the V8 heap need to reach a steady state. */
const WARM_UP = 600;
const MEMORY_ROUNDS = 400;
const DISK_ROUNDS = 40;
/** A node takes about 2 MiB, so this detects leaked nodes, but not a kilobyte per round. */
const MIB_MAX = 64;

interface Usage {
  readonly threads: number;
  readonly handles: number;
  readonly resources: number;
  readonly mebibytes: number;
}

function usage(): Usage {
  collectGarbage();
  return {
    threads: readdirSync("/proc/self/task").length,
    handles: readdirSync("/proc/self/fd").length,
    resources: process.getActiveResourcesInfo().length,
    mebibytes: process.memoryUsage.rss() / 1024 / 1024,
  };
}

async function round(dataDir: string, at: number): Promise<void> {
  const node = createNode({ dataDir });
  await node.fleet.activate("zone");
  if (at % 10 === 0) {
    await node.kv.init();
    const policy = { maxShards: 1 };
    const keyspace = await node.kv.openKeyspace("k", counterModule, null, policy);
    await keyspace.command("key", "add");
  }
  await node.close();
}

async function expectNoLeaks(rounds: number, dataDir: string): Promise<void> {
  for (let at = 0; at < WARM_UP; at++) await round(dataDir, at);
  const before = usage();
  for (let at = 0; at < rounds; at++) await round(dataDir, at);
  // Idle worker threads exit after a few seconds.
  await eventually("the threads end", () => usage().threads <= before.threads + 2);
  const after = usage();
  expect(after.handles, "file descriptors").toBeLessThanOrEqual(before.handles + 2);
  expect(after.resources, "active resources").toBeLessThanOrEqual(before.resources + 2);
  expect(after.mebibytes - before.mebibytes, "MiB of memory").toBeLessThan(MIB_MAX);
}

describe.skipIf(process.platform !== "linux")("opening and closing", () => {
  it(
    `${MEMORY_ROUNDS} nodes in memory leaks nothing`,
    () => expectNoLeaks(MEMORY_ROUNDS, ":memory:"),
    120_000,
  );
  it(
    `${DISK_ROUNDS} nodes on disk leaks nothing`,
    () => expectNoLeaks(DISK_ROUNDS, scratchDirectory()),
    240_000,
  );
});
