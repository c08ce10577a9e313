/** Creates and starts a node whose lifecycle a web framework manages. */

import { checkOptions, invalidOption, optionError } from "../base/validation.ts";
import type { NodeOptions, RaftKVNode } from "../node/core-api.ts";
import { createNode } from "./nodes.ts";

/** The result of `createNode` or `connect`, or `{ fleet: RaftFleet, kv: RaftKV }`. */
export type ServiceNode = Pick<RaftKVNode, "fleet" | "kv">;

/** Either the settings of a new node or an existing node. */
export type ServiceNodeOptions =
  | {
      /** The new node's zone, as passed to `activate`. */
      readonly zone: string;
      /** The new node's options, as passed to `createNode`. */
      readonly options?: NodeOptions;
      readonly node?: undefined;
    }
  | {
      /** An active node or a client. The service closes it on shutdown. */
      readonly node: ServiceNode;
      readonly zone?: undefined;
      readonly options?: undefined;
    };

/** Returns the supplied node, or creates one for `startServiceNode`. @throws `INVALID_OPTION` */
export function serviceNode(given: ServiceNodeOptions): ServiceNode {
  checkOptions(given, ["node", "options", "zone"]);
  const { node, zone, options } = given;
  if (node === undefined) return createNode();
  if (typeof node?.fleet?.close !== "function" || typeof node.kv?.openKeyspace !== "function") {
    throw invalidOption("The option node", node, "the result of createNode() or await connect()");
  }
  if (zone === undefined && options === undefined) return node;
  throw optionError(
    "The options zone and options configure a new node. Omit them when passing node.",
  );
}

/** Starts the node unless the application supplied it. Closes it and rethrows on failure. */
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
