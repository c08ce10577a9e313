/** Checks the histories that `programs/queue-work.mjs` records. */
import { existsSync, readFileSync } from "node:fs";

type JobEvent = "added" | "not added" | "ran" | "not removed";

/** The ids of the jobs with each event. */
export type QueueHistory = Readonly<Record<JobEvent, Set<string>>>;

export function queueFile(history: string): string {
  return `${history}.queue`;
}

export function readQueueHistory(files: readonly string[]): QueueHistory {
  const none = () => new Set<string>();
  const history = { added: none(), "not added": none(), ran: none(), "not removed": none() };
  for (const file of files.filter((it) => existsSync(it))) {
    // A killed process may leave a partial line.
    for (const line of readFileSync(file, "utf8").match(/^\[.*\]$/gm) ?? []) {
      const [event, id] = JSON.parse(line) as [JobEvent, string];
      history[event].add(id);
    }
  }
  return history;
}

/** The violations, once the queue is empty. */
export function checkQueueHistory(history: QueueHistory): string[] {
  const { added, ran } = history;
  const violations = {
    "were added but never ran": [...added].filter((id) => !ran.has(id)),
    "ran although their transaction failed": [...history["not added"]].filter((id) => ran.has(id)),
    "were found after their removal": [...history["not removed"]],
  };
  return Object.entries(violations)
    .filter(([, ids]) => ids.length > 0)
    .map(([what, ids]) => `${ids.length} jobs ${what}, such as ${ids[0]}`);
}
