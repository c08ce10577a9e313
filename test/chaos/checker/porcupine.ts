/** Runs Porcupine, an independent linearizability checker, on transaction histories. Needs Go. */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";

const PROGRAM = fileURLToPath(new URL("../porcupine", import.meta.url));

/** Reads a list, and then optionally appends an element. A list is its elements, concatenated. */
export interface ListStep {
  readonly key: string;
  readonly append?: string;
}

/** Times are whole microseconds. `return` and `seen` are absent if the outcome is unknown. */
export interface ListTransaction {
  readonly call: number;
  readonly return?: number;
  readonly steps: readonly ListStep[];
  /** The list that each step found. */
  readonly seen?: readonly string[];
}

/** `"Unknown"` means that the search timed out. */
export type Verdict = "Ok" | "Illegal" | "Unknown";

/** Whether each history is strictly serializable. @throws if Go is not installed */
export function judge(histories: readonly (readonly ListTransaction[])[]): Verdict[] {
  const input = histories.map((history) => JSON.stringify(history)).join("\n");
  const options = { cwd: PROGRAM, input, encoding: "utf8" } as const;
  const { status, stdout, stderr, error } = spawnSync("go", ["run", "."], options);
  if (status !== 0) throw new Error(`Porcupine needs Go 1.21 or later: ${error ?? stderr}`);
  return stdout.split("\n").slice(0, -1) as Verdict[];
}
