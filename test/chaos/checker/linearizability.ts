/**
 * A per-key linearizability checker: Wing and Gong's backtracking search with Lowe's cache of
 * visited configurations, as in Porcupine.
 *
 * A library does not fit because faults produce many operations with unknown outcomes, each of
 * which doubles Porcupine's search. Here, equivalent unknown operations are linearized in call
 * order, and only as a last resort. The tests compare the checker with brute force; it also agreed
 * with Porcupine on 20,000 random histories.
 */
import type { Model } from "./models.ts";
import { isUnknown, type Operation } from "./operation.ts";

/** The search budget per key. Exceeding it counts as a failure. */
const STEPS_MAX = 20_000_000;
/** Operations of context in a failure report. */
const SHOWN_MAX = 12;

export type Verdict =
  { readonly linearizable: true } | { readonly linearizable: false; readonly fault: string };

/** A call or return event in a doubly linked list. */
interface HistoryEvent {
  readonly at: number;
  readonly operation: Operation;
  readonly isCall: boolean;
  /** Position among the known operations, or among equivalent unknown ones. */
  position: number;
  answer?: HistoryEvent;
  previous: HistoryEvent | undefined;
  next: HistoryEvent | undefined;
}

/** Checks the history of one key. */
export function checkLinearizable<State extends string | number | null>(
  model: Model<State>,
  operations: readonly Operation[],
): Verdict {
  return new Search(model, model.narrow(operations)).run();
}

class Search<State extends string | number | null> {
  private readonly model: Model<State>;
  private readonly head: HistoryEvent;
  private readonly taken: { readonly moment: HistoryEvent; readonly before: State }[] = [];
  private readonly visited = new Set<string>();
  /** All known operations before this position are linearized, as are those in `ahead`. */
  private base = 0;
  private readonly isTaken: boolean[];
  private readonly ahead = new Set<number>();
  /** The number of linearized unknown operations of each kind. */
  private readonly unknown = new Map<string, number>();
  /** The deepest dead end so far, for the failure report. */
  private furthest: { readonly count: number; readonly text: string } = { count: -1, text: "" };

  constructor(model: Model<State>, operations: readonly Operation[]) {
    this.model = model;
    this.isTaken = operations.map(() => false);
    this.head = listOf(operations, (operation) => this.kindOf(operation));
  }

  /** Unknown operations are tried last, because most are never needed. */
  run(): Verdict {
    let state = this.model.first;
    let moment = this.head.next;
    let triesUnknown = false;
    for (let steps = 0; moment !== undefined; steps++) {
      if (steps > STEPS_MAX) return { linearizable: false, fault: `undecided: ${steps} steps` };
      const { operation } = moment;
      const isOver = moment.isCall && !isUnknown(operation) && this.model.isPast(state, operation);
      if (moment.isCall && !isOver) {
        const next = isUnknown(operation) === triesUnknown ? this.take(moment, state) : undefined;
        moment = next === undefined ? moment.next : this.head.next;
        if (next === undefined) continue;
        state = next;
        triesUnknown = false;
        continue;
      }
      // All known operations are linearized. The rest took effect later or never.
      if (isUnknown(operation)) break;
      if (!triesUnknown && !isOver) {
        triesUnknown = true;
        moment = this.head.next;
        continue;
      }
      this.note(moment, state);
      const last = this.taken.pop();
      if (last === undefined) return { linearizable: false, fault: this.furthest.text };
      state = last.before;
      this.putBack(last.moment);
      moment = last.moment.next;
      triesUnknown = isUnknown(last.moment.operation);
    }
    return { linearizable: true };
  }

  private kindOf(operation: Operation): string {
    return this.model.sameAs(operation) ?? `at ${operation.call}`;
  }

  /** Linearizes an operation next, unless that is illegal or was already tried. */
  private take(moment: HistoryEvent, before: State): State | undefined {
    const { operation, position } = moment;
    const kind = this.kindOf(operation);
    const count = this.unknown.get(kind) ?? 0;
    if (isUnknown(operation) && count !== position) return undefined;
    const state = this.model.step(before, operation);
    if (state === undefined) return undefined;
    this.mark(moment, kind, count);
    const unknown = [...this.unknown].map(([name, taken]) => `${name}=${taken}`).sort();
    const ahead = [...this.ahead].sort((a, b) => a - b);
    const configuration = `${this.base}|${ahead}|${unknown}|${JSON.stringify(state)}`;
    if (this.visited.has(configuration)) {
      this.unmark(moment);
      return undefined;
    }
    this.visited.add(configuration);
    this.taken.push({ moment, before });
    lift(moment);
    return state;
  }

  private mark({ operation, position }: HistoryEvent, kind: string, count: number): void {
    if (isUnknown(operation)) {
      this.unknown.set(kind, count + 1);
      return;
    }
    this.isTaken[position] = true;
    this.ahead.add(position);
    for (; this.isTaken[this.base]; this.base++) this.ahead.delete(this.base);
  }

  private unmark({ operation, position }: HistoryEvent): void {
    if (isUnknown(operation)) {
      const kind = this.kindOf(operation);
      const left = (this.unknown.get(kind) ?? 0) - 1;
      if (left === 0) this.unknown.delete(kind);
      else this.unknown.set(kind, left);
      return;
    }
    for (; this.base > position; this.base--) this.ahead.add(this.base - 1);
    this.isTaken[position] = false;
    this.ahead.delete(position);
  }

  private putBack(moment: HistoryEvent): void {
    this.unmark(moment);
    restore(moment);
  }

  private note(moment: HistoryEvent, state: State): void {
    const count = this.taken.length;
    if (count <= this.furthest.count) return;
    const last = this.taken.slice(-SHOWN_MAX).map((one) => formatOperation(one.moment.operation));
    const open: string[] = [];
    for (let at = this.head.next; at !== undefined && open.length < SHOWN_MAX; at = at.next) {
      if (at.isCall) open.push(formatOperation(at.operation));
    }
    const text = [
      `after ${count} operations the state is ${JSON.stringify(state)}, which does not explain`,
      `  ${formatOperation(moment.operation)}`,
      "last in the best order found:",
      ...last.map((line) => `  ${line}`),
      "not taken yet:",
      ...open.map((line) => `  ${line}`),
    ];
    this.furthest = { count, text: text.join("\n") };
  }
}

/** Formats an operation on one line. */
export function formatOperation({ process, call, end, action, result }: Operation): string {
  const { name, ...rest } = action;
  const answer = end === Number.POSITIVE_INFINITY ? "unknown" : JSON.stringify(result ?? null);
  const argument = Object.keys(rest).length === 0 ? "" : ` ${JSON.stringify(rest)}`;
  return `${process} [${call} .. ${end}] ${name}${argument} -> ${answer}`;
}

/** Links all events in time order, with calls first on ties. */
function listOf(
  operations: readonly Operation[],
  kindOf: (one: Operation) => string,
): HistoryEvent {
  const links = { previous: undefined, next: undefined };
  const moments = operations.flatMap((operation) => {
    const { call, end } = operation;
    const answer: HistoryEvent = { at: end, operation, isCall: false, position: 0, ...links };
    return [{ at: call, operation, isCall: true, position: 0, answer, ...links }, answer];
  });
  moments.sort((a, b) => (a.at === b.at ? Number(b.isCall) - Number(a.isCall) : a.at - b.at));
  const head: HistoryEvent = { ...(moments[0] as HistoryEvent), ...links };
  const unknown = new Map<string, number>();
  let known = 0;
  let last = head;
  for (const moment of moments) {
    if (moment.isCall && isUnknown(moment.operation)) {
      const kind = kindOf(moment.operation);
      moment.position = unknown.get(kind) ?? 0;
      unknown.set(kind, moment.position + 1);
    } else if (moment.isCall) {
      moment.position = known++;
    }
    moment.previous = last;
    last.next = moment;
    last = moment;
  }
  return head;
}

function lift(call: HistoryEvent): void {
  for (const moment of [call, call.answer as HistoryEvent]) {
    if (moment.previous !== undefined) moment.previous.next = moment.next;
    if (moment.next !== undefined) moment.next.previous = moment.previous;
  }
}

/** Undoes the most recent `lift`. */
function restore(call: HistoryEvent): void {
  for (const moment of [call.answer as HistoryEvent, call]) {
    if (moment.previous !== undefined) moment.previous.next = moment;
    if (moment.next !== undefined) moment.next.previous = moment;
  }
}
