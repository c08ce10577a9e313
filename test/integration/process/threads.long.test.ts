/** A process that cannot create threads, as at a container's pid limit. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, it } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import { beginCounting, checkCounts, type LoadReport, waitForProgress } from "./support/cluster.ts";
import { FaultyNode } from "./support/faulty-node.ts";
import { scratchDirectory } from "./support/programs.ts";

const LOAD = { keyspace: "counts", clients: 4, keys: 500, ballast: 60_000 };
/** Long enough for idle threads to exit. */
const IDLE_MS = 12_000;
/** Long enough for the periodic data directory check. */
const CHECKED_MS = 4_000;

async function alone(options: object = {}): Promise<FaultyNode> {
  const [address] = (await freeAddresses(1)) as [string];
  return new FaultyNode(address, "zone", { seeds: [address], memory: "16 MiB", ...options });
}

describe.runIf(process.platform === "linux")("a node that cannot create threads", () => {
  it("accepts commands, evicts keys, opens keyspaces and closes", async () => {
    const node = await alone();
    await beginCounting([node], { maxShards: 1 });
    await sleep(IDLE_MS);
    node.inject("no threads");
    await sleep(CHECKED_MS);
    await node.call("load", LOAD);
    await waitForProgress(node, 2 * LOAD.keys);
    const report = await node.call<LoadReport>("stopLoad");
    expect(report.errors).toEqual({});
    expect(checkCounts(await node.call("counts", "counts", LOAD.keys), report)).toEqual([]);
    await node.call("open", "others", { maxShards: 1 });
    await node.call("close");
  });

  it("backs up in-memory data", async () => {
    const node = await alone({ dataDir: ":memory:" });
    await beginCounting([node], { maxShards: 1 });
    node.inject("no threads");
    const backup = await node.call("admin", "backup", join(scratchDirectory(), "backup"));
    expect(backup).toMatchObject({ keyspaces: [{ name: "counts" }] });
  });

  it("fails to activate with a clear error, and can be activated later", async () => {
    const node = await alone();
    node.start();
    await expect(node.call("status")).rejects.toMatchObject({ code: "NOT_ACTIVE" });
    node.inject("no threads");
    await expect(node.call("activate", "zone")).rejects.toThrow(/STORAGE_FAILED.*thread/);
    node.heal("no threads");
    await node.call("activate", "zone");
  });
});
