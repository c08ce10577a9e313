/**
 * Acknowledged writes survive SIGKILL at any moment, and none is applied twice.
 *
 * A child increments counters and is killed at random: during startup, plain load, resharding,
 * snapshots and log compaction. The parent records attempts and acknowledgements, and compares them
 * with the next child's data.
 *
 * To repeat seed 1 with 500 kills per load:
 * `RAFT_KV_TEST_KILLS=500 RAFT_KV_TEST_SEED=1 npx vitest run test/integration/process/kill.slow.test.ts`
 */

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { SEED } from "../../../scripts/seed.mjs";
import { seeded } from "../node/support/random.ts";
import { type CountingLoad, Ledger, startCounter } from "./support/counting.ts";
import { scratchDirectory, start } from "./support/programs.ts";

const KILLS = Number(process.env.RAFT_KV_TEST_KILLS ?? 3);
const LIFE_MS_MAX = 900;
const REPEAT = `RAFT_KV_TEST_KILLS=${KILLS} RAFT_KV_TEST_SEED=${SEED} npx vitest run test/integration/process/kill.slow.test.ts`;

const loads: Record<string, CountingLoad> = {
  "plain load": { clients: 64, keys: 40, ballastBytes: 20, moving: false },
  "splits and merges": { clients: 40, keys: 40, ballastBytes: 20, moving: true },
  "snapshots and purges": {
    ...{ clients: 40, keys: 20, ballastBytes: 16_000, moving: false },
    snapshots: true,
  },
  "resharding with large values": {
    ...{ clients: 40, keys: 60, ballastBytes: 8_000, moving: true },
  },
};

describe(`acknowledged writes survive ${KILLS} kills (seed ${SEED}) during`, () => {
  for (const [at, [name, load]] of Object.entries(loads).entries()) {
    it(
      name,
      async () => {
        console.log(`repeat with: ${REPEAT} -t "${name}"`);
        const random = seeded(SEED + at);
        const directory = scratchDirectory();
        const ledger = new Ledger(load.keys);
        const snapshots = () => readdirSync(join(directory, "snapshots")).length;
        for (let kill = 0; kill < KILLS; kill++) {
          const mode = random() < 0.5 ? "load at once" : "load when settled";
          const child = startCounter(directory, load, mode, ledger);
          // One in five may also be killed during startup or recovery.
          if (random() >= 0.2) await child.line((line) => line === "ready");
          await new Promise((resolve) => setTimeout(resolve, random() * LIFE_MS_MAX));
          // On a slow machine, the short runs may not have made any progress.
          if (kill === KILLS - 1) {
            await expect.poll(() => ledger.total, { timeout: 30_000 }).toBeGreaterThan(KILLS);
            if (load.snapshots)
              await expect.poll(snapshots, { timeout: 30_000 }).toBeGreaterThan(0);
          }
          child.process.kill("SIGKILL");
          const end = await child.ended;
          expect(end.signal, end.errors).toBe("SIGKILL");
          child.rethrow();
        }
        const child = startCounter(directory, load, "check", ledger);
        const end = await child.ended;
        child.rethrow();
        expect([end.code, end.errors]).toEqual([0, ""]);
        expect(end.output).toMatch(/ready\n$/);
        if (load.snapshots) {
          expect(snapshots()).toBeGreaterThan(0);
        }
        expect(ledger.total, "acknowledged commands").toBeGreaterThan(KILLS);
      },
      KILLS * 20_000 + 60_000,
    );
  }
});

it(`evicted keys survive kills, seed ${SEED}`, { timeout: KILLS * 200_000 }, async () => {
  console.log(`repeat with: ${REPEAT} -t evicted`);
  const random = seeded(SEED);
  const directory = scratchDirectory();
  let done = 0;
  // An incremental snapshot keeps the files below it.
  let filesPerGroupMax = 0;
  const countSnapshotFiles = () => {
    const names = readdirSync(join(directory, "snapshots")).filter((it) => it.endsWith("shot"));
    const groups = names.map((name) => name.split("-")[0]);
    const counts = groups.map((group) => groups.filter((it) => it === group).length);
    filesPerGroupMax = Math.max(filesPerGroupMax, ...counts);
  };
  // Each child verifies the previous one's data.
  for (let kill = 0; kill <= KILLS; kill++) {
    const child = start("changes-much.mjs", [directory, `${done}`]);
    const until = kill === KILLS ? done : done + 20 + random() * 30;
    await child.line((line) => Number(line) > until);
    await new Promise((resolve) => setTimeout(resolve, random() * 30));
    child.process.kill("SIGKILL");
    const end = await child.ended;
    expect([end.signal, end.errors]).toEqual(["SIGKILL", ""]);
    done = Number(end.output.trim().split("\n").at(-1));
    countSnapshotFiles();
  }
  expect(filesPerGroupMax).toBeGreaterThan(1);
});
