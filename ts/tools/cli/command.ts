/** Types shared by all CLI commands. */
import type { Connection } from "./connection.ts";
import type { Screen } from "./screen.ts";

/** Exit codes. */
export const EXIT = {
  good: 0,
  failed: 1,
  usage: 2,
  /** The command ran, but found a degraded or unsafe state. */
  degraded: 3,
} as const;

/** One of `EXIT`. */
export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** Invalid command-line arguments. */
export class UsageError extends Error {}

/** A command's option. */
export interface CliOption {
  readonly type: "boolean" | "string";
  /** Help text. For a string option it starts with the placeholder: `N: maximum rows`. */
  readonly help: string;
  /** Whether it takes a comma-separated list. Repeated options are concatenated. */
  readonly isList?: boolean;
}

/** The context in which a command runs. */
export interface Invocation {
  /** Their number has been validated against `parameters`. */
  readonly positionals: readonly string[];
  readonly options: Readonly<Record<string, string | boolean | undefined>>;
  /** Whether `--json` was passed. */
  readonly json: boolean;
  readonly server: Connection;
  readonly screen: Screen;
  /** Standard error. */
  readonly errors: Screen;
  /** Prompts for confirmation. @throws if the user declines or there is no terminal */
  confirm(question: string): Promise<void>;
}

/** A CLI command. To add one, list it in `COMMANDS_BY_SECTION`. */
export interface CliCommand {
  readonly name: string;
  /** The usage syntax: `GROUP NODE`, `KEYSPACE [KEY]`, `NODE...`. */
  readonly parameters: string;
  readonly summary: string;
  /** The long description for `--help`. */
  readonly details?: string;
  /** It calls no admin server, and rejects options such as `--tls-cert` instead of ignoring them. */
  readonly isStandalone?: boolean;
  readonly options?: Readonly<Record<string, CliOption>>;
  run(invocation: Invocation): Promise<ExitCode>;
}
