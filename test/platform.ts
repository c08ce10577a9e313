/** Skips the tests that need what this system lacks, and says why. */
import type { TestContext } from "vitest";

/** Skips a test outside Linux. `what` names what it needs, such as `/proc`. */
export function needsLinux({ skip }: TestContext, what: string): void {
  skip(process.platform !== "linux", `needs Linux for ${what}`);
}

/** Skips a test on Windows. */
export function needsUnix({ skip }: TestContext, what: string): void {
  skip(process.platform === "win32", `needs Linux or macOS for ${what}`);
}
