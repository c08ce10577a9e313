/** Assembles the admin server's routes. */

import type { AdminFunctions } from "../../admin/admin.ts";
import { ClusterSource } from "../../admin/backup/source.ts";
import { ClusterTarget } from "../../admin/backup/target.ts";
import type { Dashboard } from "../../admin/dashboard/dashboard.ts";
import { dataRoutes, disabledDataRoutes } from "../../admin/dashboard/data-routes.ts";
import { dashboardRoutes } from "../../admin/dashboard/routes.ts";
import { DATA_PATHS } from "../../admin/dashboard/types.ts";
import { backupRoutes } from "../../admin/http/backup.ts";
import { healthRoutes } from "../../admin/http/health.ts";
import { indexRoutes } from "../../admin/http/indexes.ts";
import { keyspaceRoutes } from "../../admin/http/keyspaces.ts";
import { operationRoutes } from "../../admin/http/operations.ts";
import { queueRoutes } from "../../admin/http/queues.ts";
import type { Route } from "../../admin/http/route.ts";
import { type StreamsPorts, streamsRoutes } from "../../admin/http/streams.ts";
import type { QueuePorts } from "../../admin/queues/monitor.ts";
import type { Gateway } from "../keyspaces/local-keyspaces.ts";
import type { MetricsOptions } from "../node-metrics.ts";
import type { Readiness } from "../readiness.ts";
import { watchRoutes } from "./watch-routes.ts";

/** The node behind the routes. Implemented by `NodeLifecycle`. */
export interface AdministeredNode {
  readonly admin: AdminFunctions;
  readonly dashboard: Dashboard;
  /** @throws `NOT_ACTIVE` */
  adminPorts(): QueuePorts & StreamsPorts;
  /** The active node. @throws `NOT_ACTIVE` */
  gateway(): Gateway;
  /** The active node's metrics. @throws `NOT_ACTIVE` */
  metrics(options: MetricsOptions | undefined): Promise<string>;
  readiness(): Readiness;
}

/** All routes of a node's admin server. */
export function adminRoutes(node: AdministeredNode): Route[] {
  const health = healthRoutes({
    metrics: (options) => node.metrics(options),
    readiness: () => node.readiness(),
  });
  const backup = backupRoutes(
    () => new ClusterSource(node.adminPorts()),
    () => new ClusterTarget(node.adminPorts()),
    () => node.adminPorts().spool,
  );
  const watch = watchRoutes(() => node.gateway());
  const dashboard = [...dashboardRoutes(node.dashboard), ...dataRoutes(() => node.adminPorts())];
  const queues = queueRoutes(() => node.adminPorts());
  const indexes = indexRoutes(() => node.adminPorts());
  return [
    ...operationRoutes(node.admin),
    ...keyspaceRoutes(() => node.adminPorts()),
    ...queues,
    ...streamsRoutes(() => node.adminPorts()),
    ...indexes,
    ...backup,
    ...health,
    ...watch,
    ...dashboard,
  ];
}

/** The routes of a server that has only the dashboard. */
export function dashboardServerRoutes(node: AdministeredNode, hasData: boolean): Route[] {
  if (hasData) {
    const paths: readonly string[] = Object.values(DATA_PATHS);
    const data = adminRoutes(node).filter(({ path }) => paths.includes(path));
    return [...dashboardRoutes(node.dashboard), ...data];
  }
  const remedy = "pass { data: true } to RaftFleet.dashboard, or run `npx raft-kv dashboard`";
  return [...dashboardRoutes(node.dashboard), ...disabledDataRoutes(remedy)];
}
