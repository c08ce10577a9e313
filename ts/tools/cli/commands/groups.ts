/** `raft-kv groups` */
import type { GroupView } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { shortName } from "../format.ts";
import type { Column } from "../screen.ts";

/** The voters, followed by pending membership changes. */
function voters({ members, joining = [], leaving = [] }: GroupView): string {
  const moves = [
    ...joining.map((node) => `+${shortName(node)}`),
    ...leaving.map((node) => `-${shortName(node)}`),
  ];
  return [...members.map(shortName), ...moves].join(" ");
}

const COLUMNS: readonly Column<GroupView>[] = [
  { title: "GROUP", value: ({ name }) => name },
  {
    title: "STATE",
    value: ({ state }) => state,
    colour: ({ state }) => (state === "ok" ? "green" : state === "no leader" ? "red" : "yellow"),
  },
  { title: "LEADER", value: ({ leader }) => leader ?? "-" },
  { title: "VOTERS", value: voters },
];

/** The number in the name of a shard's shared group, which is all that differs. */
export const SHARED_GROUP: Column<Pick<GroupView, "sharedGroup">> = {
  title: "SHARED",
  value: ({ sharedGroup }) => sharedGroup?.split(".").at(-1) ?? "-",
};

export const groups: CliCommand = {
  name: "groups",
  parameters: "",
  summary: "list consensus groups: leader, voters, state",
  details:
    "Each shard has a row. Those with the same number N under SHARED are in one Raft group, " +
    "RaftKV.Shared.N. VOTERS omits the node- prefix. After the current voters, +NODE is joining " +
    "and -NODE is leaving.",
  async run({ server, screen, json }) {
    const views = await server.read<GroupView[]>("groups");
    const isShared = views.some(({ sharedGroup }) => sharedGroup);
    if (json) screen.json(views);
    else screen.table(isShared ? [...COLUMNS, SHARED_GROUP] : COLUMNS, views, "no groups");
    return EXIT.good;
  },
};
