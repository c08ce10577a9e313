/**
 * `npm start`: runs a demo in a child process on a temporary directory, kills it with SIGKILL while
 * it is writing, and restarts it.
 */
import { fork } from "node:child_process";
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Report } from "./program.ts";
import { runProgram } from "./program.ts";

/** The number of acknowledged writes after which the child is killed. */
const KILL_AFTER = 160;

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Runs the demo in a child process and returns the number of acknowledged writes. */
function runChild(directory: string, killAfter: number): Promise<{ acknowledged: number }> {
  return new Promise((resolve, reject) => {
    const child = fork(fileURLToPath(import.meta.url), ["--child", directory]);
    let acknowledged = 0;
    let failed = "";
    child.on("message", (report: Report) => {
      if (report.type === "line") print(report.text);
      if (report.type === "failed") failed = report.text;
      if (report.type !== "acknowledged") return;
      acknowledged = report.count;
      if (acknowledged >= killAfter) child.kill("SIGKILL");
    });
    child.on("exit", (code, signal) => {
      if (code === 0 || signal === "SIGKILL") resolve({ acknowledged });
      else reject(new Error(failed || `the example ended with code ${code}`));
    });
  });
}

async function main(): Promise<void> {
  using scratch = mkdtempDisposableSync(join(tmpdir(), "raft-kv-"));
  print("raft-kv: the README example, with a log in a scratch directory\n");
  const first = await runChild(scratch.path, KILL_AFTER);
  print(`\n  -- killed with SIGKILL after ${first.acknowledged} acknowledged writes --\n`);
  await runChild(scratch.path, Number.POSITIVE_INFINITY);
  print("\nDone. The same few lines are in README.md; put them into your own service.");
}

if (process.argv[2] === "--child") {
  await runProgram(process.argv[3] ?? ":memory:", (report) => process.send?.(report));
  process.disconnect?.();
} else {
  await main();
}
