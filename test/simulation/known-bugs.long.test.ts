/** Mutation tests: the simulation must detect each injected bug within a few seeds. */
import { expect, test } from "vitest";
import { KNOWN_BUGS } from "./known-bugs.ts";
import { simulate } from "./simulation.ts";
import type { RunOptions } from "./summary.ts";

const SEEDS_MAX = 12;

/** Returns the first invariant violation, if any. */
async function findViolation(first: number, options: RunOptions = {}): Promise<string | undefined> {
  for (let seed = first; seed < first + SEEDS_MAX; seed++) {
    try {
      await simulate(seed, options);
    } catch (error) {
      return (error as Error).message;
    }
  }
  return undefined;
}

test.each(KNOWN_BUGS)("the simulation detects that $name", async (bug) => {
  const { inject, violation, seed, tasks = [] } = bug;
  const restore = inject();
  try {
    expect(await findViolation(seed, { tasks })).toMatch(violation);
  } finally {
    restore();
  }
});

test("the simulation detects that later commands overtake rejected ones", async () => {
  expect(await findViolation(2, { keepsOrder: false, tasks: [] })).toMatch(/overtook/);
});
