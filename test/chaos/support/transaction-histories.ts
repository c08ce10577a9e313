/** Reads and checks the histories of `programs/transaction-work.mjs`. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { judge, type ListStep, type ListTransaction } from "../checker/porcupine.ts";

/** Codes that a fault explains. `COMMAND_FAILED` is an overdraft, and restarted members bind late. */
const EXPECTED_CODES: readonly string[] = [
  ...["TIMEOUT", "NO_LEADER", "SHARD_BUSY", "OVERLOADED", "CONFLICT", "COMMAND_FAILED"],
  ...[
    "NOT_ACTIVE",
    "CLOSED",
    "MODULE_NOT_BOUND",
    "SESSION_EXPIRED",
    "SHARD_TRANSITION_TIMEOUT",
    "STORAGE_FULL",
    "STORAGE_FAILED",
  ],
];

interface Account {
  readonly balance: number;
  readonly moves: number;
}

type Request = { readonly via: "member" | "client" | "final"; readonly form: string } & (
  | { readonly kind: "list"; readonly epoch: number; readonly steps: readonly ListStep[] }
  | { readonly kind: "transfer" }
  | { readonly kind: "audit"; readonly total: number }
);

/** A recorded call. The outcome is also unknown if its process was killed. */
export type RecordedCall = Request & {
  readonly call: number;
  outcome: "ok" | "failed" | "unknown";
  end?: number;
  /** The error code, unless the outcome is "ok". */
  result?: unknown;
};

/** The file of a node's transactions, beside its other history. */
export function transactionFile(history: string): string {
  return `${history}.transactions`;
}

/** Merges history files. Times become microseconds, rounded so that calls only get longer. */
export function readTransactions(files: readonly string[]): RecordedCall[] {
  const calls = new Map<string, RecordedCall>();
  for (const file of files.filter(existsSync)) {
    for (const line of readFileSync(file, "utf8").split("\n").slice(0, -1)) {
      const [type, id, time, detail] = JSON.parse(line);
      if (type === "call") {
        calls.set(id, { ...detail, call: Math.floor(time / 1_000), outcome: "unknown" });
      } else {
        const end = Math.ceil(time / 1_000);
        Object.assign(calls.get(id)!, { outcome: type, end, result: detail });
      }
    }
  }
  return [...calls.values()];
}

/** The epochs in which any list was used. */
export function epochsOf(calls: readonly RecordedCall[]): number[] {
  return [...new Set(calls.flatMap((call) => (call.kind === "list" ? [call.epoch] : [])))];
}

/** Counts the calls by outcome, and the successful ones by form and caller. */
export function countOutcomes(calls: readonly RecordedCall[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { outcome, form, via, result = "killed" } of calls) {
    const name = outcome === "ok" ? `ok ${form} by ${via}` : `${outcome} ${result}`;
    counts[name] = (counts[name] ?? 0) + 1;
  }
  return Object.fromEntries(Object.entries(counts).sort());
}

/** Returns the violations, except those in the histories of the lists. */
export function checkTransactions(calls: readonly RecordedCall[]): string[] {
  const counts = countOutcomes(calls);
  const idle = ["atomic", "interactive"]
    .flatMap((form) => [`ok ${form} by member`, `ok ${form} by client`])
    .filter((name) => counts[name] === undefined);
  const failures = calls.filter(({ outcome, end }) => outcome !== "ok" && end !== undefined);
  const unexpected = failures.filter(
    ({ via, result }) => via === "final" || !EXPECTED_CODES.includes(result as string),
  );
  return [
    ...idle.map((name) => `the history has no call "${name}"`),
    ...new Set(unexpected.map(({ via, result }) => `a ${via} call failed with ${result}`)),
    ...checkBank(calls),
  ];
}

function checkBank(calls: readonly RecordedCall[]): string[] {
  const transfers = calls.filter(({ kind }) => kind === "transfer");
  const faults: string[] = [];
  for (const audit of calls) {
    if (audit.kind !== "audit" || audit.outcome !== "ok") continue;
    const accounts = audit.result as readonly Account[];
    const sum = (of: keyof Account) => accounts.reduce((total, it) => total + it[of], 0);
    if (sum("balance") !== audit.total || accounts.some(({ balance }) => balance < 0))
      faults.push(`an audit found ${JSON.stringify(accounts)}, not a total of ${audit.total}`);
    const done = transfers.filter(({ outcome, result }) => outcome === "ok" && result === true);
    const least = done.filter(({ end }) => end! < audit.call).length;
    const possible = [...done, ...transfers.filter(({ outcome }) => outcome === "unknown")];
    const most = possible.filter(({ call }) => call <= audit.end!).length;
    const applied = sum("moves") / 2;
    if (applied < least || applied > most)
      faults.push(`an audit found ${applied} transfers, not ${least} to ${most}`);
  }
  return faults;
}

/**
 * The history of an epoch's lists. An unknown outcome that no read has seen is left out, since it
 * can always be ordered last.
 */
function listHistory(calls: readonly RecordedCall[], epoch: number): ListTransaction[] {
  const own = calls.flatMap((it) => (it.kind === "list" && it.epoch === epoch ? [it] : []));
  const seen = own.flatMap((it) => (it.outcome === "ok" ? (it.result as string[]) : [])).join();
  return own.flatMap(({ call, end, steps, outcome, result }): ListTransaction[] => {
    if (outcome === "ok") return [{ call, return: end!, steps, seen: result as string[] }];
    const isVisible = steps.some(({ append }) => append !== undefined && seen.includes(append));
    return outcome === "unknown" && isVisible ? [{ call, steps }] : [];
  });
}

/** Removes one key's part of a committed transaction from everything that was read. */
function tear(history: readonly ListTransaction[]): ListTransaction[] | undefined {
  const appends = ({ steps }: ListTransaction) => steps.filter(({ append }) => append);
  const victim = history.find(
    (it) => it.seen && new Set(appends(it).map(({ key }) => key)).size > 1,
  );
  const lost = victim && appends(victim)[0]?.append;
  if (lost === undefined) return undefined;
  return history.map((it) =>
    it.seen ? { ...it, seen: it.seen.map((list) => list.replace(lost, "")) } : it,
  );
}

/**
 * Porcupine must accept every recorded history, and reject a doctored copy of one. Rejected
 * histories are written to `directory`.
 */
export function checkLists(calls: readonly RecordedCall[], directory: string): string[] {
  const histories = epochsOf(calls).map((epoch) => listHistory(calls, epoch));
  const doctored = histories.map(tear).find((history) => history !== undefined);
  const [control, ...verdicts] = judge([doctored ?? [], ...histories]);
  const faults = verdicts.flatMap((verdict, at) => {
    if (verdict === "Ok") return [];
    const file = join(directory, `lists-${at}.json`);
    writeFileSync(file, JSON.stringify(histories[at]));
    return [`Porcupine's verdict on ${file} is ${verdict}`];
  });
  return control === "Illegal" ? faults : [...faults, `a doctored history is judged ${control}`];
}
