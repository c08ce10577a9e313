/** Commands whose first word selects an action, such as `raft-kv queue retry`. */
import { nearestName } from "../../base/suggestions.ts";
import { type CliCommand, type ExitCode, type Invocation, UsageError } from "./command.ts";

/** An action of a command. */
export interface Action {
  /** The words after the action's name. The last may repeat, as in `[TERM]...`. */
  readonly usage: string;
  /** Those of the command's options that apply. */
  readonly options?: readonly string[];
  run(invocation: Invocation, ...words: (string | undefined)[]): Promise<ExitCode>;
}

/** Checks the words and options of the action that an invocation names, and runs it. */
export function runAction(
  command: CliCommand,
  actions: ReadonlyMap<string, Action>,
  invocation: Invocation,
): Promise<ExitCode> {
  const [name = "", ...words] = invocation.positionals;
  const action = actions.get(name);
  if (action === undefined) {
    const near = nearestName(name, [...actions.keys()]);
    const hint = near === null ? `Use ${[...actions.keys()].join(", ")}` : `Did you mean ${near}?`;
    throw new UsageError(`unknown action ${name}. ${hint}`);
  }
  const { usage, options: known = [] } = action;
  const fail = (problem: string) =>
    new UsageError(`${problem}: raft-kv ${command.name} ${name} ${usage}`);
  const parameters = usage.split(" ");
  const missing = parameters[words.length];
  if (missing?.startsWith("[") === false) throw fail(`${missing} is missing`);
  if (words.length > parameters.length && !usage.endsWith("..."))
    throw fail(`unexpected argument ${words.at(-1)}`);
  const isStray = (option: string) => option in invocation.options && !known.includes(option);
  const stray = Object.keys(command.options ?? {}).find(isStray);
  if (stray !== undefined) throw fail(`--${stray} does not apply`);
  return action.run(invocation, ...words);
}
