/** `raft-kv finalize-upgrade` */
import { upgradeText } from "../../../admin/format.ts";
import type { UpgradeView } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";

export const finalizeUpgrade: CliCommand = {
  name: "finalize-upgrade",
  parameters: "",
  summary: "raise the feature level without waiting a day",
  details:
    "Every member must run the new release. If that has a new feature level, the cluster can no " +
    "longer roll back.",
  async run({ server, screen, json, confirm }) {
    await confirm("Raise the feature level, which can rule out a rollback?");
    const view = await server.call<UpgradeView>("finalize-upgrade", {});
    if (json) screen.json(view);
    else screen.line(upgradeText(view));
    return EXIT.good;
  },
};
