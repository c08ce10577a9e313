/** The index routes. Definitions are monitoring data, entries are data, and changes need full access. */
import {
  addIndex,
  countEntries,
  dropIndex,
  indexDetails,
  indexViews,
  listEntries,
} from "../indexes/operations.ts";
import type { AdminPorts } from "../ports.ts";
import { type Operation, routesOf } from "./operations.ts";
import type { Access, Route } from "./route.ts";

const SELECTORS = ["prefix", "start", "end"];

const OPERATIONS: readonly Operation<AdminPorts>[] = [
  { name: "indexes", isReadOnly: true, parameters: ["keyspace"], run: indexViews },
  onIndex("status", "data", [], indexDetails),
  onIndex("list", "data", [...SELECTORS, "reverse", "limit", "cursor", "query"], listEntries),
  onIndex("count", "data", SELECTORS, countEntries),
  onIndex("add", "operators", ["fields", "unique"], addIndex),
  onIndex("drop", "operators", [], dropIndex),
];

/** `ports` throws `NOT_ACTIVE` while the node is not active. */
export function indexRoutes(ports: () => AdminPorts): Route[] {
  return routesOf(OPERATIONS, ports);
}

function onIndex(
  name: string,
  access: Access,
  parameters: readonly string[],
  run: Operation<AdminPorts>["run"],
): Operation<AdminPorts> {
  const all = ["keyspace", "index", ...parameters];
  const right = access === "data" ? "read" : undefined;
  return { name: `index/${name}`, isReadOnly: false, access, right, parameters: all, run };
}
