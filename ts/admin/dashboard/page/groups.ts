/** The groups panel. */
import { shardsText } from "../../format.ts";
import type { GroupSummary, View } from "../types.ts";
import { byId, createElement, makeScrollable, setText } from "./dom.ts";
import { count, membersOf, shortName, withHosts } from "./format.ts";
import { fillState, Table } from "./table.ts";

const LEVELS: Readonly<Record<GroupSummary["state"], string>> = {
  ok: "good",
  moving: "warn",
  new: "warn",
  removing: "warn",
  "no leader": "bad",
  unknown: "",
};

/** A group with its nodes as text. */
interface Row extends Pick<GroupSummary, "name" | "state" | "shards"> {
  readonly leader: string;
  readonly members: string;
}

/** A filterable table of Raft groups, unhealthy ones first. */
export class Groups {
  private readonly filter = byId<HTMLInputElement>("groups-filter");
  private readonly table = new Table<Row>("Groups", [
    { title: "Group", kind: "mono", text: ({ name }) => name },
    { title: "State", fill: (cell, { state }) => fillState(cell, state, LEVELS[state]) },
    { title: "Leader", kind: "mono", text: ({ leader }) => leader },
    { title: "Members", kind: "mono", text: ({ members }) => members },
    { title: "Shared by", kind: "mono", text: ({ shards }) => (shards ? shardsText(shards) : "–") },
  ]);
  private readonly none = createElement("p", {
    class: "empty",
    text: "No group matches the filter.",
  });

  constructor(changed: () => void) {
    const box = byId("groups");
    box.append(this.table.element, this.none);
    makeScrollable(box, "Groups");
    this.filter.addEventListener("input", changed);
  }

  update({ groups, groupCount, nodes }: View): void {
    const rows = groups.map(
      (group): Row => ({
        ...group,
        leader: withHosts(leaderOf(group), { nodes }),
        members: withHosts(membersOf(group), { nodes }),
      }),
    );
    const wanted = this.filter.value.trim().toLowerCase();
    const matching = rows.filter((group) =>
      [group.name, group.state, group.leader, ...(group.shards ?? [])]
        .join(" ")
        .toLowerCase()
        .includes(wanted),
    );
    const all = count(groupCount);
    const some = `${count(matching.length)} of ${all}`;
    setText(byId("groups-count"), matching.length === groupCount ? all : some);
    this.none.hidden = matching.length > 0;
    this.table.element.hidden = matching.length === 0;
    this.table.update(matching, ({ name }) => name);
  }
}

function leaderOf({ leader, state }: GroupSummary): string {
  if (leader !== null) return shortName(leader);
  return state === "ok" || state === "moving" ? "unknown" : "–";
}
