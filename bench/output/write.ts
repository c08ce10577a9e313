/** Writes a report: Markdown, JSON, and the headline's plots. */
import { mkdirSync, writeFileSync } from "node:fs";
import { arch, cpus, platform } from "node:os";
import { join } from "node:path";
import { isInsecure } from "../contenders/peers.ts";
import { headlineMarkdown } from "../headline/markdown.ts";
import { headlinePlot } from "../headline/plot.ts";
import type { HeadlineResults } from "../headline/results.ts";

import type { Context, Result } from "../suite.ts";
import { workloadSection } from "./markdown.ts";

/** Writes report.md, report.json and the plots into a folder. */
export function writeReport(
  folder: string,
  { extent, peers }: Context,
  results: readonly Result[],
  headline: HeadlineResults,
): void {
  mkdirSync(folder, { recursive: true });
  const machine = {
    node: process.version,
    platform: `${platform()} ${arch()}`,
    cores: cpus().length,
    processor: cpus()[0]?.model ?? "unknown",
  };
  const head = [
    `Node.js ${machine.node}, ${machine.platform}, ${machine.cores} x ${machine.processor}`,
    `raft-kv ${isInsecure() ? "without TLS (`--insecure`)" : "with TLS, its default"}; peers without TLS`,
    `peers: ${peers.found.join(", ") || "none"}`,
    ...peers.skipped.map((why) => `skipped: ${why}`),
    ...headline.notes,
    ...headline.failures.map((why) => `**failed:** ${why}`),
  ];
  const lines = ["# Benchmark report", "", ...head.map((line) => `- ${line}`)];
  if (headline.results.length > 0) lines.push("", "## Three processes");
  const picture = headlinePlot(headline.results);
  if (picture !== null) {
    writeFileSync(join(folder, "headline.svg"), picture);
    lines.push("", "![Throughput of three processes](headline.svg)");
  }
  lines.push(...headlineMarkdown(headline.results));
  lines.push(...results.flatMap(workloadSection));
  writeFileSync(join(folder, "report.md"), `${lines.join("\n")}\n`);
  const { found, skipped } = peers;
  const whole = {
    date: new Date().toISOString(),
    machine,
    extent,
    insecure: isInsecure(),
    found,
    skipped,
    headline,
    results,
  };
  writeFileSync(join(folder, "report.json"), `${JSON.stringify(whole, null, 2)}\n`);
}
