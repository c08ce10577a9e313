/** The schedules panel. */
import type { ScheduleView } from "../../types.ts";
import type { View } from "../types.ts";
import { byId, makeScrollable, setText } from "./dom.ts";
import { count, moment, shortName } from "./format.ts";
import { fillState, Table } from "./table.ts";

/** A schedule and the time at which it was read. */
interface Row extends ScheduleView {
  readonly now: number;
}

/** Lists schedules, unhealthy ones first. */
export class Schedules {
  private readonly more = byId("schedules-more");
  private readonly table = new Table<Row>("Schedules", [
    { title: "Schedule", kind: "mono", text: ({ name }) => name },
    { title: "Keyspace", kind: "mono", text: ({ keyspace }) => keyspace },
    { title: "State", fill: (cell, row) => fillState(cell, ...stateOf(row)) },
    {
      title: "Next run",
      text: ({ next, now }) => (next === null ? "never" : formatTime(next, now)),
    },
    {
      title: "Last run",
      text: ({ last, now }) => (last === null ? "–" : formatTime(last.begunAt, now)),
    },
    {
      title: "Ran on",
      kind: "mono",
      text: ({ last }) => (last === null ? "–" : shortName(last.node)),
    },
  ]);

  constructor() {
    const box = byId("schedules-table");
    box.append(this.table.element);
    makeScrollable(box, "Schedules");
  }

  update({ schedules }: View): void {
    if (schedules === undefined) {
      this.table.element.hidden = true;
      this.more.hidden = true;
      setText(byId("schedules-count"), "none");
      return;
    }
    const { at, total, lookedAt, inTrouble, shown, unreadable } = schedules;
    const looked = lookedAt < total ? `, ${count(lookedAt)} inspected` : "";
    const trouble = inTrouble === 0 ? "" : `, ${count(inTrouble)} unhealthy`;
    setText(byId("schedules-count"), `${count(total)}${looked}${trouble}`);
    const now = Date.parse(at);
    const rows = shown.map((schedule) => ({ ...schedule, now }));
    this.table.element.hidden = rows.length === 0;
    this.table.update(rows, ({ keyspace, name }) => JSON.stringify([keyspace, name]));
    const left = total - shown.length;
    const notes = unreadable.map(
      (keyspace) => `${keyspace} cannot be read: has a running node opened its schedules?`,
    );
    if (left > 0) notes.push(`${count(left)} more: \`npx raft-kv schedules KEYSPACE\` lists them.`);
    this.more.hidden = notes.length === 0;
    setText(this.more, notes.join(" "));
  }
}

function stateOf({ trouble, runsAt, last }: ScheduleView): [text: string, level: string] {
  if (trouble !== null) return [trouble, "bad"];
  if (runsAt !== null) return [`running on ${shortName(runsAt)}`, "good"];
  return [last === null ? "waiting" : "done", "good"];
}

function formatTime(time: string, now: number): string {
  return moment(Date.parse(time), now);
}
