/** A member or client (see `serving.mjs`) whose transaction can be made to kill its coordinator. */
import { connect, createNode } from "raft-kv";
import { argument } from "./modules.mjs";
import { groupsOf, loggerOf, serve } from "./serving.mjs";

const options = JSON.parse(argument(0));
const node = createNode({ ...options, logger: loggerOf() });
let client;

/** Counts. With `kill`, it first kills that process, and so stops it at this protocol step. */
const module = {
  command: (count = 0, _size, _key, { kill }) => {
    if (kill !== undefined) process.kill(kill, "SIGKILL");
    return [count + 1, 1, count + 1, 8];
  },
  query: (count) => [count, 1],
};

serve(node, {
  activate: async (zone) => {
    await node.fleet.activate(zone);
    await node.kv.init();
    return node.fleet.nodeName();
  },
  connect: async () => {
    client = await connect({ seeds: options.seeds, logger: loggerOf() });
  },
  open: async (name) => void (await node.kv.openKeyspace(name, module, null, { maxShards: 1 })),
  lead: (shard, name) => node.fleet.admin.transferLeader(shard, name),
  /** Increments a key of each keyspace. The command on `killer`, if given, kills this process. */
  transact: (keyspaces, killer) => {
    const operation = (client ?? node).kv.atomic();
    for (const name of keyspaces)
      operation.command(name, "key", name === killer ? { kill: process.pid } : {});
    return operation.commit();
  },
  groups: () => groupsOf(node),
});
