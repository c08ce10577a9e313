/** `raft-kv transfer-leader GROUP NODE` */
import type { TransferredLeader } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";

export const transferLeader: CliCommand = {
  name: "transfer-leader",
  parameters: "GROUP NODE",
  summary: "transfer leadership of a group or shard",
  details:
    "The node stays the preferred leader for as long as it votes in the group. A shard that " +
    "shares its group is first copied into one of its own. RaftKV.Shared.N moves the leader of " +
    "all that group's shards, without a copy.",
  async run({ server, screen, json, positionals: [group, node], confirm }) {
    await confirm(`Transfer leadership of ${group} to ${node}?`);
    const done = await server.call<TransferredLeader>("transfer-leader", { group, node });
    if (json) screen.json(done);
    else screen.line(`${done.leader} leads ${done.group}`);
    return EXIT.good;
  },
};
