/** Fails a test file in which a timer got a delay that is negative, `NaN` or too long. */
import { afterAll, expect } from "vitest";

const warnings: Error[] = [];

function hear(warning: Error): void {
  if (/^Timeout(Negative|NaN|Overflow)Warning$/.test(warning.name)) warnings.push(warning);
}

process.on("warning", hear);

afterAll(() => {
  process.off("warning", hear);
  expect(warnings.splice(0).map(({ stack }) => stack)).toEqual([]);
});
