/** The node of a service that is built with a framework: it lives as long as that service. */
import { createNode, type NodeOptions, type RaftKVNode } from "../index.ts";
import { checkOptions, invalid, refused } from "./given.ts";

/** A node as services use it: what `createNode` gives, or `{ fleet: RaftFleet, kv: RaftKV }`. */
export type ServiceNode = Pick<RaftKVNode, "fleet" | "kv">;

/** Which node a service has. */
export type ServiceNodeOptions =
  | {
      /** The zone of the node that is started, as `activate` takes it. */
      readonly zone: string;
      /** Its options, as `createNode` takes them. */
      readonly options?: NodeOptions;
      readonly node?: undefined;
    }
  | {
      /** A node that is active, and that the service closes as it would one of its own. */
      readonly node: ServiceNode;
      readonly zone?: undefined;
      readonly options?: undefined;
    };

/** The node that is given, or a new one for `startServiceNode`. @throws `INVALID_OPTION` */
export function serviceNode(given: ServiceNodeOptions): ServiceNode {
  checkOptions(given, ["node", "options", "zone"]);
  const { node, zone, options } = given;
  if (node === undefined) return createNode();
  if (typeof node?.fleet?.close !== "function" || typeof node.kv?.openKeyspace !== "function") {
    throw invalid("The option node", node, "what createNode gives");
  }
  if (zone === undefined && options === undefined) return node;
  throw refused(
    "The options zone and options are for a new node: leave them out where one is given.",
  );
}

/** Starts a node, unless it was given; one that cannot start is closed. @throws as `activate` */
export async function startServiceNode(
  { fleet, kv }: ServiceNode,
  { node, zone, options }: ServiceNodeOptions,
): Promise<void> {
  if (node !== undefined) return;
  try {
    await fleet.activate(zone, options);
    await kv.init();
  } catch (error) {
    await fleet.close();
    throw error;
  }
}
