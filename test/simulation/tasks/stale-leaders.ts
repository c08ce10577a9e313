/** Reads on a leader that has been replaced and has not yet been told. */
import type { Calls } from "../calls.ts";
import type { World } from "../world.ts";
import type { Task, TaskProcess } from "./runner.ts";

/** Long enough for an election and for writes under the new leaders. */
const PAUSE_MS = 1_500;

/**
 * Pauses a process, and queries every key as its first action afterwards. Only the expired lease
 * then prevents a stale read. Random queries miss this moment, which lasts less than a millisecond.
 */
export function staleLeaderTask(world: World, calls: Calls, keys: readonly string[]): Task {
  const work = async ({ owner, keyspace }: TaskProcess) => {
    const engine = world.running.find((running) => running.owner === owner);
    if (engine === undefined || !world.canMiss(engine.node)) return;
    world.pause(engine, PAUSE_MS);
    await world.time.pause(owner, 0);
    await Promise.all(keys.map((key) => calls.query(keyspace, key)));
  };
  return { name: "query after a pause", pause: 3_000, work };
}
