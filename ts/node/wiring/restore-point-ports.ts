/** Connects the scheduler of restore points to a member and its destination. */

import { hasGroupState } from "../../admin/backup/groups.ts";
import type { PointSchedulerPorts } from "../../admin/backup/point-scheduler.ts";
import { ClusterSource } from "../../admin/backup/source.ts";
import { listPoints } from "../../admin/backup-file/points/catalog.ts";
import { expirePoints } from "../../admin/backup-file/points/expire.ts";
import { writePoint } from "../../admin/backup-file/points/write.ts";
import { openStorage } from "../../admin/backup-file/storage/open.ts";
import type { BackupStorage } from "../../admin/backup-file/storage/storage.ts";
import type { AdminPorts } from "../../admin/ports.ts";
import { isRestoring } from "../../admin/status/restores.ts";
import { shareable } from "../../base/redaction.ts";
import { emptyReport } from "../../cluster/directory/commands.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { heldGroups } from "../../cluster/placement/state.ts";
import type { RestorePointSettings } from "../../config/options/backup-options.ts";
import type { Core } from "../core/core.ts";
import { QUEUE_KIND } from "./queue-source.ts";

/** The parts whose keys only describe running processes, by their kinds. */
const TRANSIENT_KINDS: readonly unknown[] = ["locks", "messages", "presence"];
/** The key that opening a queue creates. It also holds the first jobs. */
const QUEUE_HEAD = "queue";

/** Implements `PointSchedulerPorts`. */
export function restorePointPorts(
  core: Core,
  admin: AdminPorts,
  settings: RestorePointSettings,
): PointSchedulerPorts {
  const withStorage = async <T>(use: (storage: BackupStorage) => Promise<T>): Promise<T> => {
    const storage = await openStorage(settings.to);
    return use(storage).finally(() => storage.close());
  };
  const points = (signal: AbortSignal) => withStorage((it) => listPoints(it, { signal }));
  return {
    node: core.nodeId,
    nodeName: core.nodeName,
    lockPeriod: core.settings.workflowLockPeriod,
    record: () => core.fleet.restorePoints,
    send: async (command) => (await core.fleetCommand(command)).holdsLock,
    isRestoring: () => isRestoring(admin.directory()) || heldGroups(core.fleet).length > 0,
    async syncDirectory() {
      await admin.directoryCommand(emptyReport(Date.now()));
    },
    hasKeys: () => hasKeys(admin),
    hasOtherState: async (signal) =>
      (await hasJobs(admin)) || hasGroupState(admin, new ClusterSource(admin, signal)),
    hasPointsOfOthers: async (signal) =>
      (await points(signal)).some(({ clusterId }) => clusterId !== core.fleet.clusterId),
    hasPointSince: async (time, signal) =>
      (await points(signal)).some((it) => it.clusterId === core.fleet.clusterId && it.time >= time),
    write: (signal, beforeCommit) =>
      withStorage((it) =>
        writePoint(new ClusterSource(admin, signal), it, {
          signal,
          beforeCommit,
          onDamage: (warning) => core.emitWarning(shareable(warning)),
        }),
      ),
    async expire(signal) {
      const retention = await safestRetention(admin, settings);
      const clusterId = core.fleet.clusterId as string;
      await withStorage((it) => expirePoints(it, { clusterId, ...retention, signal }));
    },
    // Restore points copy keys and values without decoding them, and run no application code.
    warn: (error) => core.emitWarning(shareable(error)),
    info: (message) => core.log("info", message),
  };
}

function keysOf({ shards }: KeyspaceEntry): number {
  return shards.reduce((sum, { statistics }) => sum + (statistics?.keys ?? 0), 0);
}

function hasKeys(admin: AdminPorts): boolean {
  return [...admin.directory().keyspaces.values()].some((entry) => {
    const kind = entry.settings.builtIn?.kind;
    return !TRANSIENT_KINDS.includes(kind) && keysOf(entry) > (kind === QUEUE_KIND ? 1 : 0);
  });
}

async function hasJobs(admin: AdminPorts): Promise<boolean> {
  for (const entry of admin.directory().keyspaces.values()) {
    if (entry.settings.builtIn?.kind !== QUEUE_KIND || keysOf(entry) === 0) continue;
    const counts = await admin.query(entry.name, QUEUE_HEAD, "counts");
    if (Object.values(counts ?? {}).some((it) => typeof it === "number" && it > 0)) return true;
  }
  return false;
}

/** One member's shorter `keep`, or its clock running ahead, must not delete what the others keep. */
async function safestRetention(
  admin: AdminPorts,
  { to, keep }: RestorePointSettings,
): Promise<{ readonly keepMs: number; readonly now: number }> {
  const reports = await admin.reports.deployments(admin.fleet().nodes.keys());
  const peers = [...reports.values()].flatMap((it) => (it?.backup?.to === to ? [it.backup] : []));
  return {
    keepMs: Math.max(keep, ...peers.map((it) => it.keep)),
    now: Math.min(Date.now(), ...peers.map((it) => it.now)),
  };
}
