/** Shard migration under client load and executor crashes. */
import { afterEach, expect, test } from "vitest";
import { MIGRATION_RETRY_MS } from "../../../../ts/base/limits.ts";
import { KEYSPACE, NativeTestShard } from "./shard.ts";
import { Simulation } from "./simulation.ts";

const KEYS = 30;
let simulation: Simulation;

afterEach(() => simulation.stop());

/** Migrates two shards under load and checks that every acknowledged write survives. */
async function migrate(
  seed: number,
  fault: Simulation["fault"] = () => null,
  hasConvert = true,
): Promise<void> {
  simulation = new Simulation(seed);
  simulation.hasConvert = hasConvert;
  simulation.keepsShards = false;
  simulation.lead();
  simulation.reporter.start();
  await simulation.register({ maxShards: 2, maxKeysPerShard: 20 });
  await simulation.sendAll("add", KEYS);
  await simulation.run(() => simulation.names().length === 2 && simulation.idle());
  const before = simulation.names();
  const stop = simulation.background(KEYS);
  simulation.calls.length = 0;
  simulation.fault = fault;
  simulation.keepsShards = true;
  const after = before.map((name) => `${name}b`);
  await simulation.run(() => `${simulation.names()}` === `${after}` && simulation.idle());
  simulation.fault = () => null;
  await stop();
  simulation.checkCounts();
  await simulation.run(() => simulation.groups.size === 2);
  expect(simulation.directoryState().keyspaces.get(KEYSPACE)?.settings.isKept).toBe(true);
  for (const { group } of simulation.groups.values()) expect(group).toBeInstanceOf(NativeTestShard);
}

// Up to 0.4.0, legacy shards took commands while they migrated, and their logs still have them.
test.each(["convert", "plan"])(
  "migration by %s loses and duplicates nothing under load",
  async (command) => {
    await migrate(1, undefined, command === "convert");
    expect(simulation.calls.includes("directory convert")).toBe(command === "convert");
    const migrations = simulation.events.filter(({ type }) => type === "convert");
    expect(migrations).toMatchObject([
      { pauseMs: expect.any(Number) },
      { pauseMs: expect.any(Number) },
    ]);
  },
);

test("migration resumes after an executor crash at any call", async () => {
  await migrate(2);
  const calls = simulation.calls.length;
  expect(calls).toBeGreaterThan(30);
  for (const fault of ["crash before", "crash after"] as const) {
    for (let at = 1; at <= calls; at++) {
      simulation.stop();
      await migrate(1_000 + at, (call) => (call === at ? fault : null));
    }
  }
});

test("a migration whose new shard gets no leader is aborted, and soon starts again", async () => {
  const lost: Simulation["fault"] = (_call, name) =>
    name === "createGroup" && simulation.events.length < 2 ? "request lost" : null;
  await migrate(3, lost);
  expect(simulation.time).toBeLessThan(MIGRATION_RETRY_MS / 4);
  expect(simulation.events.filter(({ type }) => type === "warning").length).toBeGreaterThan(0);
});
