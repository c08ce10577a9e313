/** The report of a module check. */
import { inspect } from "node:util";

/**
 * Kinds of problems:
 * - `"impure"`: two runs on equal input differed without using a clock or random source.
 * - `"changed"`: a function mutated a value or key that it must not.
 * - `"unclonable"`: part of a value, argument or result does not survive copying.
 * - `"malformed"`: the result is not a tuple with a non-negative load and size.
 * - `"hook"`: the leader hook threw, returned a promise or mutated the value.
 */
export type ModuleProblemKind = "impure" | "changed" | "unclonable" | "malformed" | "hook";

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
  private refusedCommands = 0;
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
    if (refusal.where === "command") this.refusedCommands++;
    if (this.refusals.length < FOUND_MAX) this.refusals.push(refusal);
  }

  toString(): string {
    const ran = `${pluralize(this.commands, "command", "commands")} and ${pluralize(this.queries, "query", "queries")}`;
    const [first] = this.refusals;
    if (this.ok && first !== undefined && this.refusedCommands === this.commands) {
      const all = pluralize(this.commands, "command", "commands");
      return `The check is inconclusive: the module rejected all ${all}. First error: ${first.message}${describeArgument(first.argument)}`;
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
