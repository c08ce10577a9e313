/** The entry point of `npx raft-kv`, which manages a cluster through any node's admin server. */
import { type ErrorFields, errorFieldsOf } from "../../admin/json.ts";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { nearestName } from "../../base/suggestions.ts";
import { VERSION } from "../../base/version.ts";
import { connectionOf, readArguments, withSecretTls } from "./arguments.ts";
import { type CliCommand, EXIT, type ExitCode, UsageError } from "./command.ts";
import { COMMANDS_BY_SECTION } from "./commands.ts";
import { confirm, NotConfirmed } from "./confirm.ts";
import { CallFailed, Connection } from "./connection.ts";
import { Screen } from "./screen.ts";
import { ignoreBrokenPipes } from "./signals.ts";
import { overview, usageOf } from "./usage.ts";

const COMMANDS = Object.values(COMMANDS_BY_SECTION).flat();
const errors = new Screen(process.stderr);

async function main(argv: readonly string[]): Promise<ExitCode> {
  const [name, ...rest] = argv;
  const screen = new Screen(process.stdout);
  if (name === undefined || name === "help" || name === "--help" || name === "-h") {
    const command = COMMANDS.find((one) => one.name === rest[0]);
    screen.text(command === undefined ? overview(COMMANDS_BY_SECTION) : usageOf(command));
    return name === undefined ? EXIT.usage : EXIT.good;
  }
  if (name === "version" || name === "--version") {
    screen.line(VERSION);
    return EXIT.good;
  }
  const command = find(name);
  const { positionals: given, options } = readArguments(command, rest);
  if (options.help === true) {
    screen.text(usageOf(command));
    return EXIT.good;
  }
  const environment = command.isStandalone ? {} : process.env;
  const connection = connectionOf(options, environment);
  const server = new Connection(await withSecretTls(connection, environment));
  const json = options.json === true;
  const ask = (question: string) => confirm(question, options.yes === true);
  return command.run({ positionals: given, options, json, server, screen, errors, confirm: ask });
}

function find(name: string): CliCommand {
  const command = COMMANDS.find((one) => one.name === name);
  if (command !== undefined) return command;
  if (name.startsWith("-"))
    throw new UsageError("the command comes first: raft-kv COMMAND [OPTIONS]");
  const names = COMMANDS.map((one) => one.name);
  const near = nearestName(name, names);
  const hint = near === null ? "See raft-kv --help" : `Did you mean ${near}?`;
  throw new UsageError(`unknown command ${name}. ${hint}`);
}

function report(error: unknown, json: boolean): ExitCode {
  const text = messageOf(error);
  // A usage error can quote a misplaced URL with its password.
  const message = error instanceof UsageError ? text.replace(/:\/\/.*@/s, "://***@") : text;
  if (json && !(error instanceof UsageError)) {
    const { code = null, action = null, outcome } = isTyped(error) ? error : {};
    errors.json({ error: { code, message, action, outcome, ...fieldsOf(error) } }, 0);
  } else if (isTyped(error)) errors.line(`raft-kv: ${message} (${error.code})`);
  else errors.line(`raft-kv: ${message}`);
  if (error instanceof UsageError) return EXIT.usage;
  if (isTyped(error) || error instanceof NotConfirmed) return EXIT.failed;
  if (!json && error instanceof Error) errors.text(error.stack ?? "");
  return EXIT.failed;
}

function fieldsOf(error: unknown): ErrorFields {
  if (error instanceof CallFailed) return error.fields;
  return error instanceof RaftKVError ? errorFieldsOf(error) : {};
}

function isTyped(error: unknown): error is CallFailed | RaftKVError {
  return error instanceof CallFailed || error instanceof RaftKVError;
}

ignoreBrokenPipes();
const argv = process.argv.slice(2);
process.exitCode = await main(argv).catch((error) => report(error, argv.includes("--json")));
