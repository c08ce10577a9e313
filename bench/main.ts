/** `npm run bench`: measures the selected workloads and writes one report. See options.ts. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Comparison, compareWith, loadBuild, measureRound } from "./compare.ts";
import { measureClusterRound } from "./compare-clusters.ts";
import { findPeers, installPeers, NO_PEERS } from "./contenders/peers.ts";
import { prepareDelay, prepareSlowSync } from "./headline/delay.ts";
import type { HeadlineResults } from "./headline/results.ts";
import { runHeadline } from "./headline/run.ts";
import { SCENARIOS } from "./headline/scenarios.ts";
import { runChild, runIsolated, sendResult } from "./isolated.ts";
import { type Options, parseOptions, USAGE } from "./options.ts";
import { writeReport } from "./output/write.ts";
import { WORKLOADS, workloadsOf } from "./registry.ts";
import { type Context, type Result, runWorkload } from "./suite.ts";

function log(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Compares this build with the one in `folder`. A child process measures only its `round`. */
async function compare(
  folder: string,
  { flags, plan, slowSyncMs }: Options,
  context: Context,
): Promise<void> {
  const { three: isThree, isolated: round } = flags;
  const other = await loadBuild(folder);
  if (round !== undefined) {
    const measured = isThree
      ? measureClusterRound(Number(round), folder, context)
      : measureRound(Number(round), other, context);
    return await sendResult(await measured);
  }
  const args = process.argv.slice(2);
  const [delayMs = 0] = plan.delays;
  const latency = {
    ...(delayMs > 0 && prepareDelay(context.directory, delayMs)),
    ...(slowSyncMs > 0 && prepareSlowSync(context.directory, slowSyncMs)),
  };
  await compareWith((next) => runChild<Comparison[]>(String(next), args, latency), context);
}

/** Rewrites the report after every result, so that an interrupted run keeps the finished ones. */
async function measure({ plan, workloads, flags }: Options, context: Context): Promise<void> {
  const results: Result[] = [];
  const headline: HeadlineResults = { results: [], notes: [], failures: [] };
  const save = () => writeReport(flags.output, context, results, headline);
  for (const why of context.peers.skipped) log(`skipped: ${why}`);
  log(`writing results to ${join(flags.output, "report.md")}`);
  await runHeadline(plan, context, headline, save);
  for (const workload of workloads) {
    results.push(await runIsolated(workload, process.argv.slice(2), context));
    save();
  }
  const hasFailed = results.some(({ failure }) => failure !== undefined);
  if (hasFailed || headline.failures.length > 0) process.exitCode = 1;
}

async function main(): Promise<void> {
  const options = parseOptions(process.argv.slice(2));
  const { flags, extent, plan } = options;
  if (flags["install-peers"]) return installPeers(plan.peersFolder);
  if (flags.list) {
    for (const [heading, all] of Object.entries({ Headline: SCENARIOS, Others: WORKLOADS })) {
      log(`${heading}:`);
      for (const { name, title } of all) log(`  ${name.padEnd(19)} ${title}`);
    }
    return;
  }
  if (flags.isolated !== undefined) {
    process.once("disconnect", () => process.exit(130));
    process.channel?.unref();
  }
  // Unlike an option, the variable reaches every node and client, and earlier builds ignore it.
  if (flags.insecure) process.env.RAFT_KV_INSECURE = "true";
  else delete process.env.RAFT_KV_INSECURE;
  const wanted = options.workloads.length === 0 ? plan.contenders : undefined;
  const peers = flags["no-peers"] ? NO_PEERS : findPeers(plan.peersFolder, wanted);
  const directory = mkdtempSync(join(tmpdir(), "raft-kv-bench-"));
  // After an interruption, servers may still be creating files.
  const cleanUp = () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  const stop = () => {
    cleanUp();
    process.exit(130);
  };
  process.once("SIGINT", stop).once("SIGTERM", stop);
  try {
    const context = { extent, directory, peers, plan, log };
    if (flags.against !== undefined) {
      return await compare(flags.against, options, context);
    }
    if (flags.isolated === undefined) return await measure(options, context);
    for (const workload of workloadsOf([flags.isolated])) {
      await sendResult(await runWorkload(workload, context));
    }
  } finally {
    cleanUp();
  }
}

main().catch((error: unknown) => {
  process.stderr.write(`${error instanceof Error ? error.message : error}\n${USAGE}\n`);
  process.exitCode = 2;
});
