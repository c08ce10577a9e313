/** The Porcupine model accepts strictly serializable histories and rejects each classic anomaly. */
import { expect, test } from "vitest";
import { judge, type ListStep, type ListTransaction, type Verdict } from "./porcupine.ts";

/** `"a+1"` appends 1 to the list a, and `"a"` reads it. Without `seen` the outcome is unknown. */
function run(call: number, end: number, steps: string, seen?: string[]): ListTransaction {
  const parsed = steps.split(" ").map((step): ListStep => {
    const [key = "", append] = step.split("+");
    return append === undefined ? { key } : { key, append };
  });
  return seen === undefined ? { call, steps: parsed } : { call, return: end, steps: parsed, seen };
}

const WRITE = run(0, 10, "a+1 b+1", ["", ""]);
const UNKNOWN = run(0, 10, "a+1 b+1");

const CASES: Readonly<Record<string, readonly [Verdict, ...ListTransaction[]]>> = {
  "a read before a concurrent write": ["Ok", WRITE, run(5, 15, "a b", ["", ""])],
  "a read after a concurrent write": ["Ok", WRITE, run(5, 15, "a b", ["1", "1"])],
  "a read of the transaction's own write": ["Ok", run(0, 10, "a+1 a", ["", "1"])],
  "a late effect of an unknown outcome": [
    "Ok",
    UNKNOWN,
    run(20, 30, "a", [""]),
    run(40, 50, "b", ["1"]),
  ],
  "many reads that a fault has delayed": [
    "Ok",
    run(0, 100, "a+1", [""]),
    run(1, 100, "a", [""]),
    ...Array.from({ length: 40 }, (_, at) => run(2 + at, 100, "a", ["1"])),
  ],
  "half a transaction": ["Illegal", WRITE, run(5, 15, "a b", ["1", ""])],
  "half a transaction in two plain reads": [
    "Illegal",
    WRITE,
    run(1, 2, "a", ["1"]),
    run(3, 4, "b", [""]),
  ],
  "half of an unknown outcome": ["Illegal", UNKNOWN, run(20, 30, "a b", ["1", ""])],
  "a stale read": ["Illegal", WRITE, run(11, 15, "a", [""])],
  "a lost update": ["Illegal", WRITE, run(5, 15, "a+2", [""])],
  "write skew": ["Illegal", run(0, 10, "a b+1", ["", ""]), run(0, 10, "b a+2", ["", ""])],
  "a repeated effect": ["Illegal", UNKNOWN, run(20, 30, "a b", ["11", "11"])],
  "the effect of an aborted transaction": ["Illegal", run(0, 10, "a", ["1"])],
};

test("Porcupine accepts legal histories and rejects anomalies", () => {
  const cases = Object.entries(CASES);
  const verdicts = judge(cases.map(([, [, ...history]]) => history));
  expect(cases.map(([name], at) => [name, verdicts[at]])).toEqual(
    cases.map(([name, [verdict]]) => [name, verdict]),
  );
});
