/** `raft-kv drop-keyspace` */
import type { DroppedKeyspace } from "../../../admin/operations/drop-keyspace.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { withOutcome } from "../connection.ts";
import { count } from "../format.ts";

export const dropKeyspace: CliCommand = {
  name: "drop-keyspace",
  parameters: "KEYSPACE",
  summary: "remove a keyspace and all its data",
  options: { force: { type: "boolean", help: "drop it although the application has opened it" } },
  details:
    "Removes a keyspace that is no longer used, such as a restored copy. It refuses one that the " +
    "application has opened on a member, but cannot tell whether clients still use a store or " +
    "another built-in part. Only a backup or a restore point can bring the data back.",
  async run({ server, screen, json, confirm, options, positionals: [keyspace] }) {
    const call = { keyspace, force: options.force === true };
    const plan = await server.read<DroppedKeyspace>("drop-keyspace", { ...call, dryRun: true });
    const size = `about ${count(plan.keys)} ${plan.keys === 1 ? "key" : "keys"}`;
    await confirm(`Drop the keyspace ${keyspace} with all its data (${size})?`);
    const result = await server.call<DroppedKeyspace>("drop-keyspace", call).catch(withOutcome);
    if (json) screen.json(result);
    else screen.line(`dropped the keyspace ${keyspace}`);
    return EXIT.good;
  },
};
