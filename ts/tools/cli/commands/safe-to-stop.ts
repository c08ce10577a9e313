/** `raft-kv safe-to-stop NODE` */
import type { SafetyView } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { pluralize } from "../format.ts";

/** The maximum number of groups printed. `--json` lists all. */
const SHOWN = 20;

export const safeToStop: CliCommand = {
  name: "safe-to-stop",
  parameters: "NODE",
  summary: "check whether a node can be stopped safely",
  details:
    "Exits with 3 if a group would be unavailable: wait, drain the node, or add another first.",
  async run({ server, screen, json, positionals: [node] }) {
    const view = await server.read<SafetyView>("safe-to-stop", { node });
    const { safe, reasons } = view;
    if (json) screen.json(view);
    else if (safe)
      screen.line(screen.paint(`yes: every group stays available without ${view.node}`, "green"));
    else {
      screen.line(
        screen.paint(
          `no: without ${view.node} ${pluralize(reasons.length, "group")} would be unavailable`,
          "red",
        ),
      );
      for (const { group, reason } of reasons.slice(0, SHOWN)) screen.line(`  ${group}: ${reason}`);
      if (reasons.length > SHOWN) screen.line(`  and ${reasons.length - SHOWN} more`);
    }
    return safe ? EXIT.good : EXIT.degraded;
  },
};
