/**
 * Simulates power loss on a disk that guarantees only synced writes. (`power-cut.slow.test.ts` uses a
 * real file system, which may persist more.) A child compacts its log, reuses the space, and is
 * killed under load. Unsynced data is then discarded, and the next child must find every
 * acknowledged write.
 *
 * To repeat seed 1 with 100 losses:
 * `RAFT_KV_TEST_LOSSES=100 RAFT_KV_TEST_SEED=1 npx vitest run test/chaos/lost-writes.slow.test.ts`
 */

import { statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it } from "vitest";
import { SEED } from "../../scripts/seed.mjs";
import { seeded } from "../integration/node/support/random.ts";
import {
  type CountingLoad,
  Ledger,
  startCounter,
} from "../integration/process/support/counting.ts";
import { scratchDirectory, startCommand } from "../integration/process/support/programs.ts";
import { LossyDisk } from "./support/lossy-disk.ts";
import { trySystem } from "./support/system.ts";

const LOSSES = Number(process.env.RAFT_KV_TEST_LOSSES ?? 1);
const REPEAT = `RAFT_KV_TEST_LOSSES=${LOSSES} RAFT_KV_TEST_SEED=${SEED} npx vitest run test/chaos/lost-writes.slow.test.ts`;
const LIFE_MS_MIN = 2_000;
const LIFE_MS_MAX = 3_000;
/**
 * One log segment. The store reuses space once its replacement is written, so with more unsynced
 * data a power cut could lose both copies.
 */
const UNSYNCED_BYTES_MAX = 4 * 1024 * 1024;
/** Light enough not to trigger a log sync while old commit batches are being deleted. */
const LOAD: CountingLoad = {
  ...{ clients: 1, keys: 5, ballastBytes: 20, moving: false },
  // Close to the node's limit on log growth.
  ...{ purgedMegabytes: 30, pauseMilliseconds: 100 },
};

/** Creates a disk, or skips the test if that is unsupported. */
function makeDisk(skip: () => void): LossyDisk | undefined {
  const disk = trySystem(() => new LossyDisk(scratchDirectory()));
  if ("made" in disk) return disk.made;
  console.log(`skipped because no library can be preloaded: ${disk.why}`);
  skip();
  return undefined;
}

it(
  `acknowledged writes survive the loss of unsynced data, seed ${SEED}, ${LOSSES} times`,
  async ({ skip }) => {
    console.log(`repeat with: ${REPEAT}`);
    const random = seeded(SEED);
    for (let loss = 0; loss < LOSSES; loss++) {
      // A new log has no free space, so compacted space is reused immediately.
      const disk = makeDisk(skip);
      if (disk !== undefined) await loseWrites(disk, random);
    }
  },
  LOSSES * 60_000 + 60_000,
);

it("the simulated disk discards unsynced writes", async ({ skip }) => {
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

async function loseWrites(disk: LossyDisk, random: () => number): Promise<void> {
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
