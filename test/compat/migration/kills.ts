/** Converts a sample's keyspaces in processes that die at every step. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import type { NodeOptions, RaftKVNode } from "../../../ts/index.ts";
import { eventually } from "../../integration/node/support/waiting.ts";
import {
  type Running,
  scratchDirectory,
  startCommand,
} from "../../integration/process/support/programs.ts";
import { COUNT } from "./program.mjs";

const STEPS = ["createGroup", "begin", "copy", "handOver", "publish", "finish", "removeGroup"];
const PROGRAM = join(import.meta.dirname, "dies-in-conversion.mjs");

/** One node's increments of its key. */
interface Increments {
  attempted: number;
  acknowledged: number;
  converted: number;
}

/**
 * Restarts the nodes until all report the end of the conversion, and then kills them. Returns the
 * points at which they died, and a check that no increment was lost or repeated.
 */
export async function convertWithKills(
  nodes: readonly NodeOptions[],
  keyspaces: readonly string[],
): Promise<{ points: string[]; checkCounts(node: RaftKVNode): Promise<void> }> {
  const kills = scratchDirectory();
  const counts = nodes.map((): Increments => ({ attempted: 0, acknowledged: 0, converted: 0 }));
  const children: Running[] = [];
  let isOver = false;
  const supervised = nodes.map(async (options, key) => {
    const argument = JSON.stringify({ ...options, key, keyspaces, kills });
    while (!isOver) {
      const child = startCommand(process.execPath, [PROGRAM, argument]);
      children[key] = child;
      child.onLine((line) => counts[key]![line as keyof Increments]++);
      const { signal, errors } = await child.ended;
      expect(signal, errors).toBe("SIGKILL");
    }
  });
  try {
    const isDone = () => counts.every(({ converted }) => converted > 0);
    await Promise.race([eventually("the conversion", isDone, 240_000), ...supervised]);
  } finally {
    isOver = true;
    for (const child of children) child.process.kill("SIGKILL");
  }
  await Promise.all(supervised);
  const points = readdirSync(kills);
  expect(points).toEqual(expect.arrayContaining(STEPS.map((step) => `convert ${step}`)));
  const checkCounts = async ({ kv }: RaftKVNode) => {
    for (const key of [0, 1, 2]) {
      const { acknowledged = 0, attempted = 0 } = counts[key] ?? {};
      const found = await kv.query("counts", key, null, { retry: 20 });
      expect(found).toBeGreaterThanOrEqual(COUNT + acknowledged);
      expect(found).toBeLessThanOrEqual(COUNT + attempted);
    }
  };
  return { points, checkCounts };
}
