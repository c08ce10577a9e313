/** The report of a module check. */
import { inspect } from "node:util";

/**
 * Kinds of problems:
 * - `"impure"`: two runs on equal input differed without using a clock or random source.
 * - `"changed"`: a function mutated a value or key that it must not.
 * - `"unclonable"`: part of a value, argument or result does not survive copying.
 * - `"malformed"`: the result is not a tuple with a non-negative load and size.
 * - `"invalid"`: a model's schema refuses a value or result of its own functions.
 * - `"hook"`: the leader hook threw, returned a promise or mutated the value.
 * - `"unknown"`: an example names a command or query that the module does not have.
 * - `"inconclusive"`: no command succeeded, or none of the given queries was answered.
 */
export type ModuleProblemKind =
  | "impure"
  | "changed"
  | "unclonable"
  | "malformed"
  | "invalid"
  | "hook"
  | "unknown"
  | "inconclusive";

/** A defect found by the check. */
export interface ModuleProblem {
  readonly kind: ModuleProblemKind;
  /** The function at fault, or `"example"` for an input of the check. */
  readonly where: "command" | "query" | "hook" | "example";
  readonly key: unknown;
  readonly argument: unknown;
  /** A human-readable description. */
  readonly message: string;
}

/** A command or query that threw in both runs, which may be intentional. */
export interface ModuleRefusal {
  readonly where: "command" | "query";
  readonly key: unknown;
  readonly argument: unknown;
  readonly message: string;
}

/** The result of a check. `String(report)` formats it. */
export interface ModuleReport {
  /** Whether no problem was found. */
  readonly ok: boolean;
  /** Up to 100 distinct problems. */
  readonly problems: readonly ModuleProblem[];
  /** Up to 100 calls that threw. */
  readonly refusals: readonly ModuleRefusal[];
  /** Commands that were run, each twice. */
  readonly commands: number;
  /** Queries that were run, each twice. */
  readonly queries: number;
  /** Formats the report with one problem per line. */
  toString(): string;
}

const FOUND_MAX = 100;
const ARGUMENT_CHARACTERS_MAX = 120;

/** A report under construction. */
export class Findings implements ModuleReport {
  readonly problems: ModuleProblem[] = [];
  readonly refusals: ModuleRefusal[] = [];
  commands = 0;
  queries = 0;
  private readonly refusedCalls = { command: 0, query: 0 };
  private readonly firstRefusals: Partial<Record<ModuleRefusal["where"], ModuleRefusal>> = {};
  private readonly seen = new Set<string>();

  get ok(): boolean {
    return this.problems.length === 0;
  }

  /** Records a problem unless it is a duplicate. */
  add(problem: ModuleProblem): void {
    const identity = `${problem.kind} ${problem.where} ${problem.message}`;
    if (this.problems.length >= FOUND_MAX || this.seen.has(identity)) return;
    this.seen.add(identity);
    this.problems.push(problem);
  }

  /** Records that a function threw. */
  refused(refusal: ModuleRefusal): void {
    this.refusedCalls[refusal.where]++;
    this.firstRefusals[refusal.where] ??= refusal;
    if (this.refusals.length < FOUND_MAX) this.refusals.push(refusal);
  }

  /** Fails a check that has found nothing because it has seen nothing. */
  conclude(hasQueries: boolean): void {
    if (this.ok)
      this.requireSuccess("command", this.commands, "the commands or the keys are empty");
    if (this.ok && hasQueries)
      this.requireSuccess("query", this.queries, "no command left a value for the queries to read");
  }

  private requireSuccess(where: ModuleRefusal["where"], calls: number, ifNone: string): void {
    if (calls > this.refusedCalls[where]) return;
    const first = this.firstRefusals[where];
    const all = pluralize(calls, where, where === "query" ? "queries" : "commands");
    const message =
      first === undefined
        ? `${ifNone}. Add examples that store a value`
        : `the module rejected all ${all}. Add an example that it accepts. First error: ${first.message}`;
    this.add({ kind: "inconclusive", where, key: first?.key, argument: first?.argument, message });
  }

  toString(): string {
    const ran = `${pluralize(this.commands, "command", "commands")} and ${pluralize(this.queries, "query", "queries")}`;
    const [first] = this.problems;
    if (first?.kind === "inconclusive") {
      const example = first.argument === undefined ? "" : describeArgument(first.argument);
      return `The check is inconclusive: ${first.message}${example}`;
    }
    if (this.ok) return `No problems found in ${ran}.`;
    const count = pluralize(this.problems.length, "problem", "problems");
    const lines = this.problems.map(
      ({ kind, where, argument, message }) =>
        `- ${where}, ${kind}: ${message}${describeArgument(argument)}`,
    );
    return [`${count} found in ${ran}:`, ...lines].join("\n");
  }
}

function pluralize(count: number, one: string, many: string): string {
  return `${count} ${count === 1 ? one : many}`;
}

function describeArgument(argument: unknown): string {
  try {
    const text = inspect(argument, { breakLength: Number.POSITIVE_INFINITY });
    const short =
      text.length > ARGUMENT_CHARACTERS_MAX ? `${text.slice(0, ARGUMENT_CHARACTERS_MAX)}...` : text;
    return ` (argument: ${short})`;
  } catch {
    return "";
  }
}
