/** The CLI command registry. */
import type { CliCommand } from "./command.ts";
import { abandonRestore, backup } from "./commands/backup.ts";
import { ca } from "./commands/ca.ts";
import { dashboard } from "./commands/dashboard.ts";
import { command, deleteKey, get, keys, query, set } from "./commands/data.ts";
import { demo } from "./commands/demo.ts";
import { drain } from "./commands/drain.ts";
import { dropKeyspace } from "./commands/drop-keyspace.ts";
import { exportData } from "./commands/export.ts";
import { finalizeUpgrade } from "./commands/finalize-upgrade.ts";
import { groups } from "./commands/groups.ts";
import { importData } from "./commands/import.ts";
import { index } from "./commands/indexes.ts";
import { init } from "./commands/init.ts";
import { keyspaces } from "./commands/keyspaces.ts";
import { nodes } from "./commands/nodes.ts";
import { queue } from "./commands/queue.ts";
import { recover } from "./commands/recover.ts";
import { merge, split } from "./commands/resharding.ts";
import { restore } from "./commands/restore.ts";
import { restorePoints } from "./commands/restore-points.ts";
import { safeToStop } from "./commands/safe-to-stop.ts";
import { schedules } from "./commands/schedules.ts";
import { serve } from "./commands/serve.ts";
import { shards } from "./commands/shards.ts";
import { status } from "./commands/status.ts";
import { streams } from "./commands/streams.ts";
import { sysdump } from "./commands/sysdump.ts";
import { top } from "./commands/top.ts";
import { transferLeader } from "./commands/transfer-leader.ts";
import { verify } from "./commands/verify.ts";

/** All commands, in the order of `--help`. */
export const COMMANDS_BY_SECTION: Readonly<Record<string, readonly CliCommand[]>> = {
  Server: [serve],
  Monitoring: [status, nodes, groups, keyspaces, shards, schedules, top, dashboard, ca],
  Maintenance: [transferLeader, drain, safeToStop, finalizeUpgrade, split, merge, dropKeyspace],
  Data: [keys, get, set, deleteKey, query, command, index, queue, streams, exportData, importData],
  "Backup and recovery": [backup, restorePoints, restore, abandonRestore, recover],
  Diagnostics: [verify, sysdump],
  "Getting started": [demo, init],
};
