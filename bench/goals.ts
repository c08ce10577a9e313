/** Performance goals, and their evaluation against a run. */
import { ratioOf } from "./statistics.ts";
import type { Case, Entry, Measure, Result } from "./suite.ts";

/** A throughput goal for one case, relative to another contender in the same run. */
export interface RatioGoal {
  readonly workload: string;
  readonly what: string;
  readonly clients: number;
  /** The entry that raft-kv is compared with. */
  readonly other: string;
  /** The minimum ratio. */
  readonly ratio: number;
  /** The size of the values. Default: `BYTES`. */
  readonly bytes?: number;
}

/** Goals hold for values of this size. */
const BYTES = 5;

function goals(
  workload: string,
  what: string,
  others: Readonly<Record<string, Readonly<Record<number, number>>>>,
): RatioGoal[] {
  return Object.entries(others).flatMap(([other, byClients]) =>
    Object.entries(byClients).map(([clients, ratio]) => {
      return { workload, what, clients: Number(clients), other, ratio };
    }),
  );
}

/** All ratio goals. Absolute goals are declared with their `Measure`. */
export const RATIO_GOALS: readonly RatioGoal[] = [
  ...goals("gets", "get", {
    Map: { 1024: 0.7 },
    lmdb: { 1024: 2 },
    "Redis always": { 1024: 15 },
  }),
  ...goals("sets", "set", {
    "write + fdatasync": { 1: 0.8 },
    lmdb: { 64: 1.5, 1024: 2.5 },
    "Redis always": { 1024: 7 },
  }),
  ...goals("queue", "add and process a job", { BullMQ: { 64: 3, 1024: 3 } }),
  ...goals("queue", "add a job", { BullMQ: { 64: 3 } }),
  ...goals("queue-backlog", "add and process a job", { "empty queue": { 64: 0.8 } }),
  ...goals("queue-backlog", "add a job", { "empty queue": { 64: 0.8 } }),
  ...goals("cluster", "set", { "etcd, 3 members": { 1: 3, 64: 20, 1024: 60 } }),
  ...[
    ...goals("streams", "append to one stream", { "Redis XADD, WAIT 1": { 96: 1 } }),
    ...goals("streams", "append to 1000 streams", { "Redis XADD, WAIT 1": { 96: 1 } }),
    ...goals("streams", "checkout with `atomic`", { "with a job": { 96: 1 } }),
    ...goals("streams", "checkout with a callback", { "with a job": { 96: 1 } }),
  ].map((goal) => ({ ...goal, bytes: 100 })),
];

/** The goal relative to this entry, if any. */
export function goalOf(workload: string, one: Case, { name }: Entry): RatioGoal | undefined {
  return RATIO_GOALS.find(
    (goal) =>
      goal.workload === workload &&
      goal.what === one.what &&
      (goal.bytes ?? BYTES) === one.bytes &&
      goal.clients === one.clients &&
      goal.other === name,
  );
}

/** A goal and its measured value. */
export interface GoalResult {
  /** The label in the report. */
  readonly what: string;
  readonly goal: string;
  readonly value: number;
  readonly unit: string;
  readonly isReached: boolean;
}

/** Evaluates every goal that the run has data for. Absolute goals use the median round. */
export function evaluateGoals(results: readonly Result[]): GoalResult[] {
  return results.flatMap(({ workload, outcome }) => [
    ...outcome.cases.flatMap((one) => evaluateCase(workload, one)),
    ...outcome.measures.flatMap((measure) => {
      const { what, unit, values, goal = Infinity, minimum = -Infinity } = measure;
      const value = [...values].sort((a, b) => a - b)[values.length >> 1];
      const bound = boundText(measure);
      if (bound === "" || value === undefined) return [];
      return [{ what, goal: bound, value, unit, isReached: value >= minimum && value <= goal }];
    }),
  ]);
}

/** A measure's goal for the report, or an empty string. */
export function boundText({ goal, minimum, unit }: Measure): string {
  if (goal !== undefined) return `<= ${goal} ${unit}`;
  return minimum === undefined ? "" : `>= ${minimum} ${unit}`;
}

function evaluateCase(workload: string, one: Case): GoalResult[] {
  const [own] = one.entries;
  return one.entries.flatMap((entry) => {
    const goal = goalOf(workload, one, entry);
    const value = own === undefined ? null : ratioOf(own.summary, entry.summary);
    if (goal === undefined || value === null) return [];
    const what = `${one.what}, ${one.clients} clients, vs ${entry.name}`;
    const isReached = value >= goal.ratio;
    return [{ what, goal: `>= ${goal.ratio}`, value, unit: "", isReached }];
  });
}
