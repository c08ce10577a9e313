/** `raft-kv/fastify`: a Fastify plugin. */
import type { FastifyPluginAsync, RegisterOptions } from "fastify";
import {
  type ServiceNode,
  type ServiceNodeOptions,
  serviceNode,
  startServiceNode,
} from "../parts/service-node.ts";

export type { ServiceNode, ServiceNodeOptions };

declare module "fastify" {
  interface FastifyInstance {
    /** The server's node, available once `raftKvPlugin` is registered. */
    readonly raftKv: ServiceNode;
  }
}

const plugin: FastifyPluginAsync<ServiceNodeOptions> = async (server, given) => {
  // Fastify's own registration options are passed to every plugin.
  const {
    prefix: _,
    logLevel: _level,
    logSerializers: _serializers,
    ...options
  } = given as ServiceNodeOptions & RegisterOptions;
  const node = serviceNode(options);
  server.decorate("raftKv", node);
  // Registered before the start, so that closing the server during startup does not leak the node.
  // Fastify runs the hook after the last response.
  server.addHook("onClose", () => node.fleet.close());
  await startServiceNode(node, options);
};

/**
 * Starts a node with the server, exposes it as `server.raftKv`, and closes it with the server.
 *
 * To cancel a startup that waits for other nodes, call `server.raftKv.fleet.close()` before
 * `server.close()`.
 *
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `activate`.
 * @example
 * ```ts
 * await server.register(raftKvPlugin, { zone: "a", options: { dataDir: "./data" } });
 * const visits = await server.raftKv.kv.openKeyspace("visits", counter, null, policy);
 * ```
 */
export const raftKvPlugin: FastifyPluginAsync<ServiceNodeOptions> = Object.assign(plugin, {
  // Disables encapsulation, as fastify-plugin does, so that the whole server sees the node.
  [Symbol.for("skip-override")]: true,
  [Symbol.for("fastify.display-name")]: "raft-kv",
  [Symbol.for("plugin-meta")]: { name: "raft-kv", fastify: ">=5" },
});
