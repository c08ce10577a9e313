/**
 * The power fails, and the disk has kept no more than it was asked to. `power-cut.test.ts` has a real
 * file system, which now and then writes more than it has to; here nothing is durable that the
 * process did not sync itself. A child has a snapshot take the place of many megabytes of its log,
 * whose own place is used again, and counts until it is killed; then its files lose what was not
 * synced, and the next child opens them. Nothing acknowledged may be missing.
 *
 * `RAFT_KV_TEST_LOSSES=100 RAFT_KV_TEST_SEED=1 npx vitest run test/chaos/lost-writes.test.ts`
 * repeats seed 1 with 100 losses.
 */
import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it } from "vitest";
import { seeded } from "../node/support/random.ts";
import { type CountingLoad, Ledger, startCounter } from "../process/support/counting.ts";
import { scratchDirectory, startCommand } from "../process/support/programs.ts";
import { ForgetfulDisk } from "./support/forgetful-disk.ts";
import { possible } from "./support/system.ts";

const LOSSES = Number(process.env.RAFT_KV_TEST_LOSSES ?? 1);
const SEED = Number(process.env.RAFT_KV_TEST_SEED ?? Math.floor(Math.random() * 1_000_000));
const REPEAT = `RAFT_KV_TEST_LOSSES=${LOSSES} RAFT_KV_TEST_SEED=${SEED} npx vitest run test/chaos/lost-writes.test.ts`;
const LIFE_MS_MIN = 2_000;
const LIFE_MS_MAX = 3_000;
/**
 * A segment of the log. The store uses a place again once what replaces it was written after that:
 * where more than this waits to be synced, a power cut can take the old and the new.
 */
const UNSYNCED_BYTES_MAX = 4 * 1024 * 1024;
/** So little that the log is not synced for its sake while old rounds are removed from it. */
const LOAD: CountingLoad = {
  ...{ clients: 1, keys: 5, ballastBytes: 20, moving: false },
  // Nearly the most that a node lets its logs grow by.
  ...{ purgedMegabytes: 30, pauseMilliseconds: 100 },
};

/** A new disk, where one can be had. */
function makeDisk(skip: () => void): ForgetfulDisk | undefined {
  const disk = possible(() => new ForgetfulDisk(scratchDirectory()));
  if ("made" in disk) return disk.made;
  console.log(`skipped, for no library can be preloaded: ${disk.why}`);
  skip();
  return undefined;
}

it(
  `loses nothing that was acknowledged with what was not synced, seed ${SEED}, ${LOSSES} times`,
  async ({ skip }) => {
    console.log(`repeat with: ${REPEAT}`);
    const random = seeded(SEED);
    for (let loss = 0; loss < LOSSES; loss++) {
      // A new one has no free places in its log yet: those of the purged rounds are used at once.
      const disk = makeDisk(skip);
      if (disk !== undefined) await loseWrites(disk, random);
    }
  },
  LOSSES * 60_000 + 60_000,
);

it("would notice: what nobody asked to be durable is gone", async ({ skip }) => {
  const disk = makeDisk(skip);
  if (disk === undefined) return;
  const program = `
    const { fsyncSync, openSync, writeSync } = require("node:fs");
    const [synced, buffered] = ["front", "acknowledged"].map((name) => openSync(name, "w+"));
    for (const file of [synced, buffered]) writeSync(file, "x".repeat(10_000));
    fsyncSync(synced);
    writeSync(synced, "x");`;
  const environment = disk.environment(UNSYNCED_BYTES_MAX);
  const child = startCommand(process.execPath, ["-e", program], environment, disk.data);
  expect(await child.ended).toMatchObject({ code: 0, errors: "" });
  disk.cutPower(seeded(SEED));
  const sizes = ["front", "acknowledged"].map((name) => statSync(join(disk.data, name)).size);
  expect(sizes).toEqual([10_000, 0]);
});

async function loseWrites(disk: ForgetfulDisk, random: () => number): Promise<void> {
  const between = (least: number, most: number) => least + random() * (most - least);
  const environment = disk.environment(UNSYNCED_BYTES_MAX);
  const life = between(LIFE_MS_MIN, LIFE_MS_MAX);
  const ledger = new Ledger(LOAD.keys);
  const child = startCounter(disk.data, LOAD, "load at once", ledger, environment);
  const ready = child.line((line) => line === "ready");
  await Promise.race([ready.catch(() => undefined), child.ended]);
  await Promise.race([sleep(life), child.ended]);
  const hasLived = child.process.exitCode === null && child.process.signalCode === null;
  child.process.kill("SIGKILL");
  const end = await child.ended;
  expect(end.signal, end.errors).toBe("SIGKILL");
  expect(hasLived, "no more than a segment of the log ever waited to be synced").toBe(true);
  console.log(`lost: ${disk.cutPower(random)}`);
  const next = startCounter(disk.data, LOAD, "check", ledger);
  const { code, errors } = await next.ended;
  next.rethrow();
  expect([code, errors]).toEqual([0, ""]);
  console.log(`none of ${ledger.total} acknowledged commands is missing`);
}
