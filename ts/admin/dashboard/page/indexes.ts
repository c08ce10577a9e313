/** A keyspace's declared indexes. */
import { describeFields } from "../../../base/indexes/fields.ts";
import { describeProgress } from "../../indexes/types.ts";
import type { IndexView } from "../../types.ts";
import { byId, makeScrollable } from "./dom.ts";
import { keyspaceLink } from "./route.ts";
import { fillLink, fillState, Table } from "./table.ts";

/** Lists the indexes with the progress of their builds. Each links to its keys. */
export class Indexes {
  private readonly table = new Table<IndexView>("Indexes", [
    {
      title: "Index",
      kind: "name",
      fill: (cell, { keyspace, name }) =>
        fillLink(cell, name, keyspaceLink(keyspace, "keys", { index: name })),
    },
    { title: "Fields", kind: "mono", text: ({ fields }) => describeFields(fields) },
    { title: "Unique", text: ({ unique }) => (unique ? "yes" : "no") },
    {
      title: "State",
      fill: (cell, index) => fillState(cell, describeProgress(index), levelOf(index)),
    },
  ]);

  constructor() {
    byId("indexes").append(this.table.element);
    makeScrollable(byId("indexes"), "List of indexes");
  }

  update(indexes: readonly IndexView[]): void {
    this.table.update(indexes, ({ name }) => name);
  }
}

function levelOf({ progress, isReady }: IndexView): string {
  if (progress === null) return "";
  return isReady ? "good" : "warn";
}
