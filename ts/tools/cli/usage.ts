/** Renders `--help`. */
import { COMMON_OPTIONS, commonOptionsOf } from "./arguments.ts";
import type { CliCommand, CliOption } from "./command.ts";

/** Columns of a help text. */
const WIDTH = 80;

/** The list of all commands. */
export function overview(areas: Readonly<Record<string, readonly CliCommand[]>>): string {
  const lines = ["Usage: raft-kv COMMAND [ARGUMENTS] [OPTIONS]"];
  for (const [area, commands] of Object.entries(areas)) {
    lines.push("", `${area}:`);
    for (const command of commands)
      lines.push(`  ${signature(command).padEnd(32)} ${command.summary}`);
  }
  lines.push("", "Options:", ...optionLines(COMMON_OPTIONS), "");
  lines.push("Exit codes: 0 success, 1 failure, 2 usage error, 3 degraded or unsafe.");
  lines.push("Run raft-kv COMMAND --help for details.");
  return lines.join("\n");
}

/** The help for one command. */
export function usageOf(command: CliCommand): string {
  const lines = [`Usage: raft-kv ${signature(command)} [OPTIONS]`, "", sentence(command.summary)];
  if (command.details !== undefined) lines.push("", wrap(command.details));
  lines.push("", "Options:", ...optionLines({ ...command.options, ...commonOptionsOf(command) }));
  return lines.join("\n");
}

/** Word-wraps each paragraph. */
function wrap(text: string): string {
  const paragraphs = text.split("\n\n").map((paragraph) => {
    let line = "";
    const lines: string[] = [];
    for (const word of paragraph.split(/\s+/)) {
      if (line !== "" && line.length + word.length >= WIDTH) {
        lines.push(line);
        line = "";
      }
      line += line === "" ? word : ` ${word}`;
    }
    return [...lines, line].join("\n");
  });
  return paragraphs.join("\n\n");
}

function signature({ name, parameters }: CliCommand): string {
  return `${name} ${parameters}`.trimEnd();
}

function sentence(summary: string): string {
  return `${summary[0]?.toUpperCase()}${summary.slice(1)}.`;
}

function optionLines(options: Readonly<Record<string, CliOption>>): string[] {
  return Object.entries(options).map(([name, { type, help }]) => {
    const [value, rest] = type === "string" ? help.split(": ", 2) : ["", help];
    return `  ${`--${name} ${value}`.trimEnd().padEnd(20)}  ${rest}`;
  });
}
