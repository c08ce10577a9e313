/** The route that drops a keyspace. It needs full access. */
import { requireString } from "../input.ts";
import { dropKeyspace } from "../operations/drop-keyspace.ts";
import type { AdminPorts } from "../ports.ts";
import { flagOf, type Operation, routesOf } from "./operations.ts";
import type { Route } from "./route.ts";

const DROP: Operation<AdminPorts> = {
  name: "drop-keyspace",
  isReadOnly: false,
  parameters: ["keyspace", "force", "dryRun"],
  run: (ports, { keyspace, force, dryRun }) =>
    dropKeyspace(ports, requireString("keyspace", keyspace), {
      force: flagOf("force", force),
      dryRun: flagOf("dryRun", dryRun),
    }),
};

/** `ports` throws `NOT_ACTIVE` while the node is not active. */
export function keyspaceRoutes(ports: () => AdminPorts): Route[] {
  return routesOf([DROP], ports);
}
