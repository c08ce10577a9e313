/** A node's section of a system dump. */

import { memoryUsage } from "../../base/metrics/process-memory.ts";
import { VERSION } from "../../base/version.ts";
import type { CommandSender } from "../../calls/write/commands.ts";
import type { LocalGroups } from "../../cluster/groups/local-groups.ts";
import type { NodeContext } from "../../cluster/node-context.ts";
import type { NodeLog } from "../../config/logging/node-log.ts";

/** The sources of the dump. */
export interface DumpSources extends Pick<NodeContext, "settings" | "engine"> {
  readonly client: CommandSender;
  readonly nodeLog: NodeLog;
  readonly groups: LocalGroups;
}

/** Collects settings (without secrets), statistics and recent log messages. */
export function nodeDetails({ settings, engine, client, nodeLog, groups }: DumpSources) {
  const { secret, clientSecret, roles, tls, logger, admin, ...rest } = settings;
  return {
    version: VERSION,
    runtime: { node: process.version, platform: process.platform, arch: process.arch },
    identity: { ...engine.identity() },
    settings: {
      ...rest,
      seeds: [...settings.seeds],
      secret: secret !== undefined,
      clientSecret: clientSecret !== undefined,
      roles: (roles ?? []).map(({ name, read, write }) => ({
        name,
        read: [...read],
        write: [...write],
      })),
      tls: tls !== undefined,
      logger: logger === undefined ? "console" : logger !== null,
      admin: admin === undefined ? null : { host: admin.host, port: admin.port },
    },
    statistics: { ...engine.statistics() },
    memory: { ...memoryUsage() },
    resources: { ...process.resourceUsage() },
    uptimeSeconds: Math.round(process.uptime()),
    requestsInFlight: client.inFlight,
    storedGroups: [...groups.storedGroups()],
    log: [...nodeLog.recent.lines],
  };
}
