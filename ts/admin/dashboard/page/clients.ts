/** The page of connected clients. */
import type { ClientView } from "../../types.ts";
import type { View } from "../types.ts";
import { byId, makeScrollable, setClass, setText } from "./dom.ts";
import { age, compact, count, percent } from "./format.ts";
import { type Column, Table } from "./table.ts";

/** Lists clients and shared processes by host, so that rows stay in place as their rates change. */
export class Clients {
  private readonly table = new Table<ClientView>("Clients", [
    { title: "Host", kind: "mono", text: ({ host, name }) => host || name },
    { title: "Process", kind: "mono", text: ({ pid }) => String(pid) },
    countColumn("Calls / s", "callsPerSecond"),
    {
      title: "Failures",
      kind: "number",
      fill: (cell, { failures }) => {
        setText(cell, compact(failures));
        setClass(cell, failures ? "number problem" : "number");
      },
    },
    countColumn("Commands", "commands"),
    countColumn("Queries", "queries"),
    {
      title: "Local reads",
      kind: "number",
      text: ({ localReads, queries }) => (queries ? percent(localReads / queries) : "–"),
    },
    countColumn("Transactions", "transactions"),
    { title: "Kind", kind: "secondary", text: ({ kind }) => kind },
    { title: "Version", kind: "secondary", text: ({ version }) => version },
    { title: "Connected for", kind: "number", text: (it) => age(1000 * it.uptimeSeconds) },
  ]);

  constructor() {
    byId("clients-table").append(this.table.element);
    makeScrollable(byId("clients-table"), "List of clients");
  }

  update({ clients: { total, shown }, isStale }: View): void {
    byId("clients-table").hidden = total === 0 || isStale === true;
    const all = total === 0 ? "None is connected." : `${count(total)} connected`;
    const some = `The busiest ${count(shown.length)} of ${count(total)}`;
    const known = shown.length < total ? some : all;
    setText(byId("clients-count"), isStale ? "unknown until the page is live again" : known);
    const sorted = [...shown].sort(
      (a, b) => a.host.localeCompare(b.host) || a.pid - b.pid || a.name.localeCompare(b.name),
    );
    this.table.update(sorted, ({ name }) => name);
  }
}

function countColumn(
  title: string,
  field: "callsPerSecond" | "commands" | "queries" | "transactions",
): Column<ClientView> {
  return { title, kind: "number", text: (client) => compact(client[field]) };
}
