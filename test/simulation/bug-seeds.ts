/**
 * The seeds with which the simulation finds each injected bug. A test runs only its stored seed,
 * so a stale one fails in every suite. `npm run test:seeds` searches for another, and stores it.
 */
import { appendFileSync, readFileSync } from "node:fs";
import { test } from "vitest";
import { messageOf } from "./harness.ts";

/** Lines of `SEED NAME`. The last one for a name counts. */
const FILE = new URL("bug-seeds.txt", import.meta.url);
const SEARCHED = Array.from({ length: 100 }, (_, at) => at + 1);

const isSearching = process.env.RAFT_KV_STORE_SEEDS !== undefined;

/** A bug, how to inject it, and the expected failure message. */
export interface InjectedBug {
  readonly name: string;
  /** Returns a function that removes the bug. */
  inject(): () => void;
  readonly violation: RegExp;
}

function storedSeeds(name: string): number[] {
  const lines = [...readFileSync(FILE, "utf8").matchAll(/^(\d+) (.+)$/gm)];
  const line = lines.findLast(([, , stored]) => stored === name);
  return line === undefined ? [] : [Number(line[1])];
}

/** Declares a test for each bug: `simulate` must fail with its violation. */
export function detects<Bug extends InjectedBug>(
  bugs: readonly Bug[],
  simulate: (seed: number, bug: Bug) => Promise<unknown>,
): void {
  for (const bug of bugs) {
    test(`the simulation detects that ${bug.name}`, async ({ onTestFinished }) => {
      onTestFinished(bug.inject());
      const misses: string[] = [];
      for (const seed of new Set([...storedSeeds(bug.name), ...(isSearching ? SEARCHED : [])])) {
        const found = await simulate(seed, bug).then(() => "no violation", messageOf);
        if (bug.violation.test(found)) {
          if (isSearching) appendFileSync(FILE, `${seed} ${bug.name}\n`);
          return;
        }
        misses.push(`seed ${seed}: ${found.split("\n", 1)}`);
      }
      const problem = isSearching
        ? `no seed finds ${bug.violation}`
        : `no stored seed finds ${bug.violation}: run \`npm run test:seeds -- typescript\``;
      throw new Error([problem, ...misses].join("\n"));
    });
  }
}
