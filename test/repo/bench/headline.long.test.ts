/** Runs the headline benchmark with real processes and very short rounds. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeAll, beforeEach, expect, test } from "vitest";
import { PARTS } from "../../../bench/headline/parts/all.ts";
import type { HeadlineResults } from "../../../bench/headline/results.ts";
import { bundleBench } from "../../../scripts/bench.mjs";

let program: string;
let folder: string;

beforeAll(async () => {
  program = await bundleBench();
});
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "raft-kv-bench-test-"));
  mkdirSync(join(folder, "tmp"));
});
afterEach(() => rmSync(folder, { recursive: true, force: true }));

function start(line: string, env: NodeJS.ProcessEnv = {}) {
  const args = [program, "--tiny", "--no-peers", "--output", folder, ...line.split(" ")];
  const child = spawn(process.execPath, args, {
    env: { ...process.env, TMPDIR: join(folder, "tmp"), ...env },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const run = { child, output: "", code: once(child, "close").then(([code]) => code) };
  child.stdout.on("data", (text) => {
    run.output += text;
  });
  return run;
}

function report(): HeadlineResults {
  return JSON.parse(readFileSync(join(folder, "report.json"), "utf8")).headline;
}

function isRunning(pid: string): boolean {
  try {
    return process.kill(Number(pid), 0);
  } catch {
    return false;
  }
}

test("members and clients complete store workloads and whole requests", async () => {
  const run = start("--only request,request-rate,read95,blocked,large-writex32 --seconds 1");
  expect(await run.code, run.output).toBe(0);
  const { results } = report();
  expect(results.map(({ scenario }) => scenario)).toEqual([
    "request",
    "request-rate",
    "read95",
    "blocked",
    "large-writex32",
  ]);
  for (const { scenario, rounds } of results) {
    const local = /^(read|request)/.test(scenario) ? ["local-clients"] : [];
    expect(Object.keys(rounds).sort()).toEqual(["clients", ...local, "members"]);
    for (const [round] of Object.values(rounds)) expect(round?.perSecond).toBeGreaterThan(0);
  }
});

test("members complete own commands and several stores without TLS", async () => {
  const names = ["command", "indexed", "commands8", "stores8"];
  const run = start(`--only ${names} --contenders members --seconds 1 --insecure`);
  expect(await run.code, run.output).toBe(0);
  const finished = report().results.filter(({ rounds }) => rounds.members![0]!.perSecond > 0);
  expect(finished.map(({ scenario }) => scenario)).toEqual(names);
  expect(readFileSync(join(folder, "report.md"), "utf8")).toContain("raft-kv without TLS");
});

test("members and clients complete the workload of every part", async () => {
  const names = Object.keys(PARTS);
  const run = start(`--only ${names} --seconds 1`);
  expect(await run.code, run.output).toBe(0);
  const rates = report().results.flatMap(({ rounds }) => [rounds.members, rounds.clients]);
  expect(rates.map((it) => it![0]!.perSecond > 0)).toEqual(Array(2 * names.length).fill(true));
});

test("members and clients complete checkouts", async () => {
  const run = start("--only checkout,callbackx32 --seconds 3");
  expect(await run.code, run.output).toBe(0);
  const rates = report().results.flatMap(({ rounds }) => [rounds.members, rounds.clients]);
  expect(rates.map((it) => it![0]!.perSecond > 0)).toEqual(Array(4).fill(true));
});

test("members and clients complete the transaction workload", async () => {
  const run = start("--only transactions");
  expect(await run.code, run.output).toBe(0);
  const text = readFileSync(join(folder, "report.md"), "utf8");
  expect(text.match(/^\| raft-kv (members|clients), `(atomic|transaction)` /gm)).toHaveLength(8);
  expect(text).toContain("| `atomic`, two shards |");
});

test("the delayed network delays calls", async ({ skip }) => {
  const run = start("--only write --contenders members --delay 60 --seconds 1");
  expect(await run.code, run.output).toBe(0);
  const { results, notes } = report();
  if (notes[0]?.startsWith("skipped")) skip(notes[0]);
  expect(results[0]?.rounds.members?.[0]?.p50).toBeGreaterThan(59);
});

test("without a C compiler, the report says why the delayed variant was skipped", async () => {
  expect(await start("--only write --delay 1", { PATH: folder }).code).toBe(0);
  expect(report().notes).toEqual([expect.stringMatching(/^skipped: 1 ms.*(run cc|needs Linux)/)]);
});

test.skipIf(process.platform === "win32")(
  "an interrupted run keeps its finished results and leaves no processes or data",
  async () => {
    const run = start("--only read100,read95,write --contenders clients --seconds 3");
    await expect.poll(() => run.output, { timeout: 180_000 }).toContain("read95 (2 of 3)");
    run.child.kill("SIGINT");
    expect(await run.code).toBe(130);
    expect(report().results[0]?.scenario).toBe("read100");
    const pids = /PIDs (.*)/.exec(run.output)![1]!.split(",");
    expect(pids).toHaveLength(6);
    await expect.poll(() => pids.filter(isRunning)).toEqual([]);
    expect(readdirSync(join(folder, "tmp"))).toEqual([]);
  },
);
