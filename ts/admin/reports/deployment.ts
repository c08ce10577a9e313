/** Detects nodes that run different code, and a second cluster with the same name. */
import type { RestorePointSettings } from "../../config/options/backup-options.ts";

/** The transport reports a continuing refusal once a minute, and seeds are called every 15 s. */
const CONFLICT_TTL_MS = 90_000;

/** One node's view of the deployment. Sent between nodes. */
export interface DeploymentReport {
  /** The fingerprint of the module of each keyspace that is open on the node. */
  readonly code: ReadonlyMap<string, string>;
  /** See `ClusterConflict.current`. */
  readonly clusterConflict: string | undefined;
  /** Absent without the `backup` option. */
  readonly backup?: BackupReport | undefined;
}

/** A member's `backup` option, and whether it could write the next restore point. */
export interface BackupReport extends RestorePointSettings {
  /** Its time of day, in Unix milliseconds. */
  readonly now: number;
  /** Whether `RaftKV.init` has started its scheduler. */
  readonly isStarted: boolean;
  /** See `PointScheduler.destinationProblem`. */
  readonly problem: string | undefined;
}

/** Messages for `status` and the dashboard. */
export interface DeploymentFindings {
  readonly problems: readonly string[];
  readonly warnings: readonly string[];
}

/** Remembers the latest contact with another cluster that has the same name. */
export class ClusterConflict {
  private latest: { readonly message: string; readonly at: number } | undefined;

  /** The description of the refused connection, unless contact has ceased. */
  get current(): string | undefined {
    const { latest } = this;
    return latest && performance.now() - latest.at < CONFLICT_TTL_MS ? latest.message : undefined;
  }

  /** Records a connection that either side refused. */
  record(message: string): void {
    this.latest = { message, at: performance.now() };
  }
}

/** Compares the nodes' reports. Different code is only a warning: rolling deployments cause it. */
export function deploymentFindings(
  reports: ReadonlyMap<number, DeploymentReport | undefined>,
  nameOf: (node: number) => string,
): DeploymentFindings {
  const keyspaces = new Map<string, Map<string, string[]>>();
  let conflict: string | undefined;
  for (const [node, report] of [...reports].sort(([a], [b]) => a - b)) {
    conflict ??= report?.clusterConflict;
    for (const [keyspace, fingerprint] of report?.code ?? []) {
      const versions = keyspaces.getOrInsertComputed(keyspace, () => new Map());
      versions.getOrInsert(fingerprint, []).push(nameOf(node));
    }
  }
  return {
    problems: conflict === undefined ? [] : [conflictProblem(conflict)],
    warnings: [...keyspaces]
      .filter(([, versions]) => versions.size > 1)
      .map(([keyspace, versions]) => codeWarning(keyspace, versions)),
  };
}

function conflictProblem(refusal: string): string {
  return (
    `two clusters have the same name and separate data (${refusal}). Stop the unwanted one, ` +
    "or give each its own clusterName and seeds"
  );
}

function codeWarning(keyspace: string, versions: ReadonlyMap<string, readonly string[]>): string {
  const list = [...versions].map(([fingerprint, nodes]) => `${fingerprint} on ${nodes.join(", ")}`);
  return (
    `nodes run different code for keyspace ${keyspace} (${list.join("; ")}). Each shard runs its ` +
    "leader's code: unless a deployment is in progress, give all nodes the same module"
  );
}
