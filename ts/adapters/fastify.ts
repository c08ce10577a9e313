/**
 * A plugin for Fastify: the server has a node, which starts and closes with it.
 *
 *     await server.register(raftKvPlugin, { zone: "a", options: { dataDir: "./data" } });
 *     const visits = await server.raftKv.kv.openKeyspace("visits", counter, null, policy);
 */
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
    /** The server's node: there once `raftKvPlugin` is registered. */
    readonly raftKv: ServiceNode;
  }
}

const plugin: FastifyPluginAsync<ServiceNodeOptions> = async (server, given) => {
  // These are Fastify's own, beside those of any plugin.
  const {
    prefix: _,
    logLevel: _level,
    logSerializers: _serializers,
    ...options
  } = given as ServiceNodeOptions & RegisterOptions;
  const node = serviceNode(options);
  server.decorate("raftKv", node);
  // Before it starts, so that a server which is given up meanwhile does not leave it behind. Fastify
  // calls this after the last request is answered.
  server.addHook("onClose", () => node.fleet.close());
  await startServiceNode(node, options);
};

/** See the head of this file. @throws `INVALID_OPTION`, and as `activate` */
export const raftKvPlugin: FastifyPluginAsync<ServiceNodeOptions> = Object.assign(plugin, {
  // What fastify-plugin sets: the whole server has the node, and not this plugin alone.
  [Symbol.for("skip-override")]: true,
  [Symbol.for("fastify.display-name")]: "raft-kv",
  [Symbol.for("plugin-meta")]: { name: "raft-kv", fastify: ">=5" },
});
