/** Connects the scheduler of restore points to a member and its destination. */

import { describeGroups } from "../../admin/backup/groups.ts";
import type { PointSchedulerPorts } from "../../admin/backup/point-scheduler.ts";
import { ClusterSource } from "../../admin/backup/source.ts";
import type { AdminPorts } from "../../admin/ports.ts";
import { isRestoring, keyspaceHolds } from "../../admin/status/restores.ts";
import { ignoreDamage } from "../../backup/format.ts";
import { hasOtherCluster } from "../../backup/points/catalog.ts";
import { expirePoints } from "../../backup/points/expire.ts";
import { findSeriesEnd, type PointHistory, readLast } from "../../backup/points/series.ts";
import { scanEntries } from "../../backup/reading/scan.ts";
import { openStorage } from "../../backup/storage/open.ts";
import type { BackupStorage } from "../../backup/storage/storage.ts";
import { writePoint } from "../../backup/writing/point.ts";
import { RaftKVError } from "../../base/errors.ts";
import { shareable } from "../../base/redaction.ts";
import { emptyReport } from "../../cluster/directory/commands.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { heldGroups } from "../../cluster/placement/state.ts";
import type { RestorePointSettings } from "../../config/options/backup-options.ts";
import type { Core } from "../core/core.ts";
import { QUEUE_KIND, STREAMS_KIND } from "./queue-source.ts";

/** The parts whose keys only describe running processes, by their kinds. */
const TRANSIENT_KINDS: readonly unknown[] = ["locks", "messages", "presence"];
/** The key that opening a queue creates. It also holds the first jobs. */
const QUEUE_HEAD = "queue";
/** The key that opening streams or starting a consumer creates. */
const STREAMS_SETTINGS = "settings";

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
  const history = (): PointHistory => {
    const { clusterId, restorePoints } = core.fleet;
    if (clusterId === null) throw new RaftKVError("NO_LEADER", "the cluster is not founded yet");
    const { last = null, expiry, failures = 0 } = restorePoints ?? {};
    return { clusterId, last, attempts: expiry?.attempts ?? [], failures };
  };
  return {
    node: core.nodeId,
    nodeName: core.nodeName,
    lockPeriod: core.settings.workflowLockPeriod,
    record: () => core.fleet.restorePoints,
    send: async (command) => (await core.fleetCommand(command)).holdsLock,
    isRestoring: () =>
      isRestoring(keyspaceHolds(admin.directory())) || heldGroups(core.fleet).length > 0,
    async syncDirectory() {
      await admin.directoryCommand(emptyReport(Date.now()));
    },
    hasKeys: () => hasKeys(admin),
    hasData: (signal) => hasData(admin, signal),
    hasPointsOfOthers: (signal) =>
      withStorage((it) => hasOtherCluster(it, history().clusterId, signal)),
    hasPoint: (point, signal) =>
      withStorage((it) => readLast(it, point, signal).catch(ignoreDamage)).then(Boolean),
    isOnlyWriter: () =>
      core.storageFailure === undefined &&
      core.fleet.nodes.size === 1 &&
      core.fleet.nodes.has(core.nodeId),
    async write(options) {
      const source = new ClusterSource(admin, options.signal);
      const all = { ...options, keepMs: settings.keep };
      const result = await withStorage((it) => writePoint(source, it, history(), all));
      // No point can ever hold the groups of 0.1.0, so the status does not keep reporting them.
      const legacy = describeGroups(admin).omitted.map(({ name }) => name);
      return { ...result, omitted: result.omitted.filter(({ name }) => !legacy.includes(name)) };
    },
    async expire(signal) {
      const retention = await safestRetention(admin, settings);
      await withStorage(async (it) => {
        const { series } = await findSeriesEnd(it, history(), signal);
        await expirePoints(it, { series, ...retention, signal });
      });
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
    return (
      !TRANSIENT_KINDS.includes(kind) &&
      keysOf(entry) > (kind === QUEUE_KIND || kind === STREAMS_KIND ? 1 : 0)
    );
  });
}

async function hasData(admin: AdminPorts, signal: AbortSignal): Promise<boolean> {
  const source = new ClusterSource(admin, signal);
  for (const keyspace of (await source.describe()).keyspaces) {
    const { name, builtIn } = keyspace;
    if (TRANSIENT_KINDS.includes(builtIn?.kind) || !admin.isBound(name)) continue;
    if (builtIn?.kind === QUEUE_KIND) {
      const counts = await admin.query(name, QUEUE_HEAD, "counts");
      if (Object.values(counts ?? {}).some((it) => typeof it === "number" && it > 0)) return true;
    } else if (builtIn?.kind === STREAMS_KIND) {
      for await (const { entries } of scanEntries(source, keyspace, signal))
        if (entries.some(({ key }) => key !== STREAMS_SETTINGS)) return true;
    } else for await (const _ of scanEntries(source, keyspace, signal)) return true;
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
