/** The diagnostic dump. */
import { toJson } from "../json.ts";
import type { AdminPorts } from "../ports.ts";
import type { Json } from "../types.ts";
import { groups, keyspaceViews, nodes, status, transferViews } from "./overview.ts";

/**
 * Collects cluster diagnostics into one JSON document. It includes keyspace and node names, but no
 * keys, values, tokens or private keys.
 */
export async function sysdump(ports: AdminPorts): Promise<Json> {
  const fleet = ports.fleet();
  const [overview, known, members, details] = await Promise.all([
    status(ports),
    nodes(ports),
    groups(ports),
    ports.reports.details(fleet.nodes.keys()),
  ]);
  const directory = ports.hasDirectory ? ports.directory() : undefined;
  const shards = [...(directory?.keyspaces.values() ?? [])].flatMap((keyspace) =>
    keyspace.shards.map((shard) => ({ keyspace: keyspace.name, ...shard })),
  );
  const byName = [...details].map(([node, detail]) => [ports.nameOf(node), detail ?? null]);
  return toJson({
    takenAt: new Date().toISOString(),
    // The names of schedules and consumers are the application's data, so omit them.
    status: { ...overview, streams: undefined, schedules: { ...overview.schedules, shown: [] } },
    nodes: known,
    groups: members,
    targets: fleet.groups.all(),
    keyspaces: directory === undefined ? [] : keyspaceViews(directory),
    shards,
    transfers: directory === undefined ? [] : transferViews(directory),
    // The reason for an abort quotes an error.
    workflows: [...(directory?.workflows.values() ?? [])].map(({ reason, ...rest }) => rest),
    details: Object.fromEntries(byName),
  });
}
