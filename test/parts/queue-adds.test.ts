/** Jobs that wait for room: they are caught up with, or fail in time, and are not too many. */
import { setImmediate } from "node:timers/promises";
import { expect, it } from "vitest";
import { RaftKVError } from "../../ts/index.ts";
import { Adds, type AddsPorts } from "../../ts/parts/queue-adds.ts";
import { newJob } from "../../ts/parts/queue-job.ts";

const JOBS = [newJob("x".repeat(200_000), undefined)];

/** Those of a queue that has just had no room for a call, whose outcome is `first`. */
async function held(put: AddsPorts["put"], relieve: AddsPorts["relieve"] = async () => true) {
  let puts = 0;
  const adds = new Adds({
    put: (...given) => (puts++ === 0 ? Promise.resolve(null) : put(...given)),
    relieve,
    noRoom: () => new Error("no room"),
  });
  const add = () => adds.add(JOBS).then(String, ({ code, outcome }) => `${code} ${outcome}`);
  const first = add();
  await Promise.resolve();
  return { add, first };
}

async function outOfReach(): Promise<never> {
  await setImmediate();
  throw new RaftKVError("NO_LEADER", "no leader", { outcome: "unknown" });
}

it("catches up with large jobs, of which several come while one is on its way", async () => {
  let added = 0;
  const { add } = await held(() => setImmediate([++added]));
  for (let turn = 0; turn < 50; turn++) {
    Array.from({ length: 4 }, add);
    await setImmediate();
  }
  expect(added).toBe(201);
});

it("has all fail that have waited for as long as the cluster was out of reach", async () => {
  const { add, first } = await held(outOfReach);
  const outcomes = await Promise.all([first, ...Array.from({ length: 20 }, add)]);
  expect(outcomes).toEqual(["NO_LEADER unknown", ...Array(20).fill("NO_LEADER not applied")]);
});

it("says that jobs are not there for which room could not be made", async () => {
  const { first } = await held(async () => null, outOfReach);
  expect(await first).toBe("NO_LEADER not applied");
});

it("refuses jobs while 256 MiB wait, and takes them again afterwards", async () => {
  let added = 0;
  const { add } = await held(() => setImmediate([++added]));
  const outcomes = await Promise.all(Array.from({ length: 1_400 }, add));
  expect(outcomes.indexOf("OVERLOADED not applied")).toBeGreaterThan(1_300);
  expect(await add()).toBe(`${added}`);
});
