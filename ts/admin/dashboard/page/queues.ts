/** The overview's list of queues. */
import type { JobOutcomes, QueueView } from "../../queues/types.ts";
import type { QueueSummary, View } from "../types.ts";
import { byId, makeScrollable, setClass, setText } from "./dom.ts";
import { age, compact, count } from "./format.ts";
import { keyspaceLink } from "./route.ts";
import { type Column, fillLink, fillState, Table } from "./table.ts";

/** Shows one row per queue, those that need attention first. Hidden if there are none. */
export class Queues {
  private readonly table = new Table<QueueSummary>("Queues", [
    {
      title: "Queue",
      kind: "name",
      fill: (cell, { keyspace }) => fillLink(cell, keyspace, keyspaceLink(keyspace, "queue")),
    },
    { title: "State", fill: (cell, queue) => fillState(cell, ...stateOf(queue)) },
    countColumn("Waiting", "waiting"),
    { title: "Oldest waiting", kind: "number", text: oldestOf },
    countColumn("Delayed", "delayed"),
    countColumn("Active", "active"),
    { title: "Completed / s", kind: "number", text: (queue) => rateOf(queue, "completed") },
    { title: "Failed / s", kind: "number", text: (queue) => rateOf(queue, "failed") },
    {
      title: "Failed",
      kind: "number",
      fill: (cell, { status }) => {
        setText(cell, status === null ? "–" : count(status.dead));
        setClass(cell, status?.dead ? "number problem" : "number");
      },
    },
  ]);

  constructor() {
    byId("queue-list").append(this.table.element);
    makeScrollable(byId("queue-list"), "List of queues");
  }

  update({ queues }: View): void {
    byId("queues").hidden = queues.length === 0;
    setText(byId("queues-count"), count(queues.length));
    const sorted = [...queues].sort((a, b) => rank(a) - rank(b));
    this.table.update(sorted, ({ keyspace }) => keyspace);
  }
}

/** The text and level of a queue's state. */
export function stateOf({ status, error }: QueueView): [text: string, level: string] {
  if (status === null && error === null) return ["unknown", ""];
  if (status === null) return [`unavailable (${error})`, "bad"];
  return status.paused ? ["paused", "warn"] : ["running", "good"];
}

/** The age of the oldest waiting job. */
export function oldestOf({ status }: QueueView): string {
  const oldest = status?.oldestWaitingAge ?? null;
  return oldest === null ? "–" : age(oldest);
}

/** The jobs or attempts per second with one outcome. */
export function rateOf({ perSecond }: QueueSummary, outcome: keyof JobOutcomes): string {
  return perSecond === undefined ? "–" : compact(perSecond[outcome]);
}

function rank({ status }: QueueView): number {
  if (status === null) return 0;
  return status.dead > 0 || status.paused ? 1 : 2;
}

function countColumn(title: string, state: "waiting" | "delayed" | "active"): Column<QueueView> {
  return {
    title,
    kind: "number",
    text: ({ status }) => (status === null ? "–" : count(status[state])),
  };
}
