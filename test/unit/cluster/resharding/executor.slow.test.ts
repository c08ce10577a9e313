import { afterEach, describe, expect, test } from "vitest";
import { HASH_SPACE } from "../../../../ts/cluster/directory/state.ts";
import { KEYSPACE } from "./shard.ts";
import { type Fault, Simulation } from "./simulation.ts";

const HALF = `${KEYSPACE}_${HASH_SPACE / 2}`;
const FIRST = `${KEYSPACE}_0`;
const KEYS = 42;
let simulation: Simulation;

afterEach(() => simulation.stop());

/** One keyspace whose shard is due for a split. */
async function start(seed: number, fault: Simulation["fault"] = () => null): Promise<void> {
  simulation = new Simulation(seed);
  simulation.lead();
  await simulation.register({ maxShards: 2, maxKeysPerShard: 30 });
  await simulation.sendAll("add", KEYS);
  simulation.calls.length = 0;
  simulation.fault = fault;
  simulation.reporter.start();
}

/** Splits and merges under load, and checks that every acknowledged write survives. */
async function splitAndMerge(
  seed: number,
  fault?: Simulation["fault"],
  clients = 3,
): Promise<Simulation> {
  await start(seed, fault);
  const stop = simulation.background(KEYS, clients);
  await simulation.run(() => simulation.names().length === 2 && simulation.idle());
  expect(simulation.names()).toEqual([FIRST, HALF]);
  simulation.checkCounts();
  await stop();
  await simulation.sendAll("remove", KEYS - 4);
  const stopAgain = simulation.background(8, clients);
  await simulation.run(() => simulation.names().length === 1 && simulation.idle());
  await stopAgain();
  simulation.checkCounts();
  await simulation.run(() => simulation.groups.size === 1);
  return simulation;
}

describe("split and merge", () => {
  test("nothing is lost or duplicated under load", async () => {
    await splitAndMerge(1);
    const transfers = simulation.events.filter((event) => event.type !== "warning");
    expect(transfers.map((event) => event.type)).toEqual(["split", "merge"]);
    expect(transfers).toMatchObject([
      { sender: FIRST, receiver: HALF, pauseMs: expect.any(Number) },
      { sender: HALF, receiver: FIRST, pauseMs: expect.any(Number) },
    ]);
    expect(simulation.executor?.pauses.longest(FIRST)).toBeGreaterThan(0);
  });

  test("nothing is committed to the directory during the handoff pause", async () => {
    await splitAndMerge(2, undefined, 40);
    const { calls } = simulation;
    const handOvers = calls.flatMap((name, at) => (name === "handOver" ? [at] : []));
    expect(handOvers.length).toBe(2);
    for (const at of handOvers) {
      const next = calls.indexOf("publishRoutes", at);
      const pause = calls.slice(at, calls.lastIndexOf("open", next) + 1);
      // With this many clients, keys change between the last catch-up pass and the handoff.
      expect(pause).toContain("install");
      expect(pause).not.toContain("chunk");
      expect(pause.length).toBeLessThanOrEqual(8);
      expect(pause.filter((name) => name.startsWith("directory"))).toEqual([]);
    }
  });

  // The Elixir library's split_merge_test halts the retriable transfer after each of its steps.
  test("a transfer resumes after an executor crash at any call", async () => {
    await splitAndMerge(3);
    const calls = simulation.calls.length;
    expect(calls).toBeGreaterThan(30);
    for (const fault of ["crash before", "crash after"] as const) {
      for (let at = 1; at <= calls; at++) {
        await splitAndMerge(1_000 + at, (call) => (call === at ? fault : null));
        simulation.stop();
      }
    }
  });

  test.each([11, 12, 13, 14, 15, 16, 17, 18])(
    "lost requests and replies only delay a transfer (seed %i)",
    async (seed) => {
      const kinds: Fault[] = ["request lost", "answer lost", "crash before", "crash after"];
      await splitAndMerge(seed, () => {
        if (simulation.random() > 0.15) return null;
        return kinds[Math.floor(simulation.random() * kinds.length)] ?? null;
      });
    },
  );

  test.each([
    ["chunk", "a shard that can't be copied from"],
    ["createGroup", "a split whose new group is never led"],
  ])(
    "if %s keeps failing (%s), the split is aborted and the shard keeps serving",
    async (missing) => {
      await start(4, (_call, name) => (name === missing ? "request lost" : null));
      await simulation.run(() => simulation.events.some((event) => event.type === "warning"));
      await simulation.run(() => simulation.idle());
      expect(simulation.names()).toEqual([FIRST]);
      simulation.checkCounts();
      await simulation.run(() => simulation.groups.size === 1);
      simulation.fault = () => null;
      await simulation.run(() => simulation.names().length === 2 && simulation.idle());
      simulation.checkCounts();
    },
  );

  test.each([
    ["", { term: 1 }],
    [" that runs an earlier release", {}],
  ])("a late claim by a former leader%s causes no delay", async (_which, ofItsTerm) => {
    let isLed = false;
    await start(6, (_call, name) => (name === "createGroup" && !isLed ? "request lost" : null));
    await simulation.run(() => !simulation.idle());
    simulation.lead(2);
    const [workflow] = simulation.directoryState().workflows.keys();
    const owner = () => simulation.directoryState().workflows.get(workflow as number)?.owner;
    await simulation.run(() => owner() === 2);
    // Its clock is ahead as well.
    const late = { node: 1, now: simulation.now() + 3_600_000, lockPeriod: 30_000, ...ofItsTerm };
    simulation.tellDirectory({ type: "claim", workflow: workflow as number, leads: true, ...late });
    const claims = () => simulation.calls.filter((name) => name === "directory claim").length;
    const before = claims();
    await simulation.run(() => claims() > before);
    const from = simulation.time;
    isLed = true;
    await simulation.run(() => simulation.names().length === 2 && simulation.idle());
    expect(simulation.time - from).toBeLessThan(5_000);
    simulation.checkCounts();
  });

  test("an abort by the sender ends the workflow in any step", async () => {
    for (const victim of ["begin", "chunk", "directory advance", "handOver"]) {
      let aborted = 0;
      await start(5, (_call, name) => {
        if (name !== victim || aborted > 0) return null;
        for (const workflow of simulation.directoryState().workflows.values()) {
          if (workflow.kind !== "split" || workflow.receiver.group === null) continue;
          const { sender, transfer } = workflow;
          const abort = { type: "abort", transfer } as const;
          const reply = simulation.groups.get(sender.group)?.group.tell(abort);
          if (reply && "type" in reply && reply.type === "done") aborted++;
        }
        return null;
      });
      await simulation.run(() => simulation.events.some((event) => event.type === "warning"));
      expect(aborted).toBe(1);
      await simulation.run(() => simulation.names().length === 2 && simulation.idle());
      simulation.checkCounts();
      simulation.stop();
    }
  });
});

describe("deregistration", () => {
  /** Deregisters at each call of a transfer and checks that all groups are removed. */
  async function deregisterAtEachCall(reach: () => Promise<void>, firstSeed: number) {
    await start(firstSeed);
    await reach();
    const calls = simulation.calls.length;
    simulation.stop();
    let registered = 0;
    for (let at = 1; at <= calls; at++) {
      await start(firstSeed, (call) => {
        if (call === at) simulation.deregister();
        return null;
      });
      await reach();
      await simulation.run(() => simulation.idle());
      if (simulation.directoryState().keyspaces.has(KEYSPACE)) continue;
      await simulation.run(() => simulation.fleet.state.groups.size === 0);
      expect(simulation.groups.size).toBe(0);
      // The name is free again.
      await simulation.register({}, "again");
      expect(simulation.names()).toEqual([FIRST]);
      await simulation.run(() => simulation.idle());
      simulation.stop();
      registered++;
    }
    expect(registered).toBeGreaterThan(10);
  }

  const gone = () => !simulation.directoryState().keyspaces.has(KEYSPACE);

  test("in the middle of a split removes every group, whatever step it is in", async () => {
    await deregisterAtEachCall(
      () => simulation.run(() => gone() || (simulation.names().length === 2 && simulation.idle())),
      6,
    );
  });

  test("in the middle of a merge removes every group, whatever step it is in", async () => {
    await deregisterAtEachCall(async () => {
      await simulation.run(() => gone() || (simulation.names().length === 2 && simulation.idle()));
      if (gone()) return;
      await simulation.sendAll("remove", KEYS);
      await simulation.run(() => gone() || (simulation.names().length === 1 && simulation.idle()));
    }, 7);
  });
});

describe("an executor", () => {
  test("leaves no timer behind when it is stopped, and calls nothing more", async () => {
    await start(7);
    await simulation.run(() => simulation.calls.includes("chunk"));
    simulation.stop();
    const { length } = simulation.calls;
    // The remaining timers belong to calls that were in flight.
    await simulation.run(() => simulation.timersLeft === 0);
    expect(simulation.calls.length).toBeLessThanOrEqual(length + 1);
    expect(simulation.directoryState().workflows.size).toBe(1);
  });

  test("that was replaced does not report its successor's split as aborted", async () => {
    // A second attempt shows that the executor has reached the `copy` step.
    await start(9, (_call, name) => (name === "chunk" ? "request lost" : null));
    await simulation.run(() => simulation.calls.filter((name) => name === "chunk").length === 2);
    simulation.fault = () => null;
    // Stall the executor before its next call.
    const { pause, executor: former } = simulation;
    const held: (() => void)[] = [];
    simulation.reporter.stop();
    simulation.pause = () => new Promise((resolve) => held.push(resolve));
    await simulation.run(() => held.length > 0);
    simulation.pause = pause;
    simulation.executor = null;
    simulation.lead(2);
    await simulation.run(() => simulation.calls.includes("finish"));
    simulation.stop();
    simulation.executor = former;
    for (const resume of held) resume();
    await simulation.run(() => simulation.calls.includes("directory fail") && simulation.idle());
    expect(simulation.events.map(({ type }) => type)).toEqual(["split"]);
  });

  test("on another node immediately resumes its predecessor's workflow", async () => {
    for (const call of ["chunk", "handOver"] as const) {
      await start(8);
      await simulation.run(() => simulation.calls.includes(call));
      const from = simulation.time;
      simulation.lead(2);
      await simulation.run(() => simulation.names().length === 2);
      expect(simulation.time - from).toBeLessThan(1_000);
      simulation.stop();
    }
  });
});

describe("at default settings", () => {
  test("200 keys become three shards within 5 s, their removal one within 10 s", async () => {
    simulation = new Simulation(10);
    simulation.lead();
    simulation.reporter.start();
    await simulation.register({ maxShards: 16 });
    await simulation.sendAll("add", 210);
    const filled = simulation.time;
    await simulation.run(() => simulation.names().length >= 3);
    expect(simulation.time - filled).toBeLessThan(5_000);
    await simulation.run(() => simulation.idle());
    await simulation.run(() => simulation.time > filled + 8_000);
    simulation.checkCounts();
    await simulation.sendAll("remove", 210);
    const removed = simulation.time;
    await simulation.run(() => simulation.names().length === 1);
    expect(simulation.time - removed).toBeLessThan(10_000);
  });

  test("a keyspace has its minShards before it has keys, and gets more when its policy wants them", async () => {
    simulation = new Simulation(11);
    simulation.lead();
    await simulation.register({ minShards: 5 });
    await simulation.run(() => simulation.names().length === 5 && simulation.idle(), 2_000);
    const widths = (simulation.directoryState().keyspaces.get(KEYSPACE)?.shards ?? []).map(
      ({ start, end }) => (end - start) / HASH_SPACE,
    );
    expect(widths.sort()).toEqual([1 / 8, 1 / 8, 1 / 4, 1 / 4, 1 / 4]);

    simulation.setPolicy({ minShards: 7 });
    await simulation.run(() => simulation.names().length === 7 && simulation.idle(), 2_000);
    await simulation.run(() => simulation.time > 60_000);
    expect(simulation.names()).toHaveLength(7);
  });
});
