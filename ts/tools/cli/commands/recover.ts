/** `raft-kv recover NODE...` */
import type { RecoveredGroup, RecoveryResult } from "../../../cluster/recovery/result.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { pluralize, shortName } from "../format.ts";
import type { Colour, Column } from "../screen.ts";

const COLOURS: Readonly<Record<RecoveredGroup["action"], Colour>> = {
  kept: "green",
  recovered: "yellow",
  lost: "red",
  waiting: "red",
};

const COLUMNS: readonly Column<RecoveredGroup>[] = [
  { title: "GROUP", value: ({ group }) => group },
  { title: "RESULT", value: ({ action }) => action, colour: ({ action }) => COLOURS[action] },
  { title: "FROM", value: ({ node }) => (node === null ? "-" : shortName(node)) },
  { title: "EXPLANATION", value: ({ explanation }) => explanation },
];

export const recover: CliCommand = {
  name: "recover",
  parameters: "NODE...",
  summary: "recover from the permanent loss of nodes",
  details:
    "The last resort after quorum loss. Connect to any survivor, even one that is still waiting " +
    "for its peers. Groups that kept a quorum lose nothing. The others resume from one " +
    "survivor's replica, and data held only by the lost nodes is gone. Make sure those nodes " +
    "have stopped: they can never rejoin with their old data directories. Safe to repeat. " +
    "Exits with 3 if a group is lost or must wait for survivors.",
  async run({ server, screen, json, positionals: given, confirm }) {
    const names = given.join(", ");
    await confirm(`Permanently remove ${names} and lose any data that only they held?`);
    const lostNodes = [...given];
    const result = await server.call<RecoveryResult>("recover", {
      lostNodes,
      acceptDataLoss: true,
    });
    if (json) screen.json(result);
    else {
      screen.table(COLUMNS, result.groups, "no group had members there");
      screen.line(`the cluster continues without ${pluralize(result.droppedNodes.length, "node")}`);
    }
    const isUnresolved = ({ action }: RecoveredGroup) => action === "waiting" || action === "lost";
    return result.groups.some(isUnresolved) ? EXIT.degraded : EXIT.good;
  },
};
