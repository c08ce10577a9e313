/**
 * Power loss with `durability: "buffered"`, simulated by restoring an earlier copy of the data
 * directory with a different boot id.
 */
import { cpSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { eventually } from "../node/support/waiting.ts";
import { leaderOf, ProcessNode, startCounting } from "./support/cluster.ts";
import { type Running, scratchDirectory, start } from "./support/programs.ts";

const POLICY = { maxShards: 1 };
const OPTIONS = { durability: "buffered" };

/** Counts the elections that it starts. */
class Candidate extends ProcessNode {
  elections = 0;

  protected override launch(options: string): Running {
    const running = start("cluster-node.mjs", [options], { RAFT_KV_TEST_LOG: "1" });
    running.process.stderr?.on("data", (text: string) => {
      this.elections += text.split("starting an election").length - 1;
    });
    return running;
  }
}

/** Copies a node's data directory. */
function diskOf(node: ProcessNode): string {
  const copy = scratchDirectory();
  node.signal("SIGSTOP");
  cpSync(node.directory, copy, { recursive: true });
  node.signal("SIGCONT");
  return copy;
}

/** Simulates a power loss that drops all writes since `disk` was copied. */
async function losePower(node: ProcessNode, disk: string): Promise<void> {
  await node.kill();
  rmSync(node.directory, { recursive: true });
  cpSync(disk, node.directory, { recursive: true });
  writeFileSync(join(node.directory, "unsynced"), "another boot\n");
}

async function startCluster() {
  const nodes = await startCounting(3, POLICY, OPTIONS);
  const leader = await leaderOf(nodes, "counts_0");
  const others = nodes.filter((node) => node !== leader);
  return { nodes, leader, others: others as [ProcessNode, ProcessNode] };
}

const count = (node: ProcessNode) =>
  node.call<number>("kv.command", "counts", "key", { ballast: "" }, { retry: 20 });

const read = (node: ProcessNode) => node.call<number>("kv.query", "counts", "key", "get");

it("a node that lost buffered entries does not elect a leader without acknowledged writes", async () => {
  const { nodes, leader, others } = await startCluster();
  const [unlucky, away] = others;
  await away.call("close");
  await away.kill();
  expect(await count(leader)).toBe(1);
  const disk = diskOf(unlucky);
  expect(await count(leader)).toBe(2);
  await leader.kill();
  await losePower(unlucky, disk);
  const seeds = nodes.map(({ address }) => address);
  const candidate = new Candidate(away.address, away.zone, { ...OPTIONS, seeds }, away.directory);
  const open = async (node: ProcessNode) => {
    await node.activate();
    await node.call("open", "counts", POLICY);
  };
  const opened = [open(unlucky), open(candidate)];
  for (const opening of opened) opening.catch(() => undefined);
  // The two are connected, so one would have won by now if votes were granted.
  await eventually("asks for votes again and again", async () => candidate.elections >= 5);
  await Promise.all([open(leader), ...opened]);
  for (const node of [leader, unlucky, candidate]) expect(await read(node)).toBe(2);
});

it("a cluster recovers after all nodes lose power", async () => {
  const { nodes, leader } = await startCluster();
  expect(await count(leader)).toBe(1);
  const disks = nodes.map(diskOf);
  expect(await count(leader)).toBe(2);
  await Promise.all(nodes.map((node, at) => losePower(node, disks[at] as string)));
  await Promise.all(nodes.map((node) => node.activate()));
  // Concurrently: a leader needs the module, and only the longest log may be electable.
  await Promise.all(nodes.map((node) => node.call("open", "counts", POLICY)));
  expect(await count(leader)).toBeGreaterThanOrEqual(2);
});
