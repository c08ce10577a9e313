// A member of the cluster in scripts/release/crash.mjs. It serves a store over HTTP.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { createNode, openStore } from "raft-kv";

const [zone, port, listen, ...seeds] = process.argv.slice(2);
const patient = { timeout: 10_000 };

let hasErased = false;
const logger = {
  ...console,
  info(message, ...rest) {
    hasErased ||= message.includes("erased deleted data");
    console.info(message, ...rest);
  },
};
// Erasure replaces the log's files, which is where file systems differ most.
const node = createNode({ listen, seeds, dataDir: `data-${zone}`, eraseWithin: "10s", logger });
await node.fleet.activate(zone);
await node.kv.init();
const store = await openStore({ kv: node.kv });

const methods = {
  set: ([key, value]) => store.set(key, value, patient),
  getMany: (keys) => store.getMany(keys, patient),
  hasErased: () => hasErased,
};
createServer(async (request, response) => {
  try {
    const result = await methods[request.url.slice(1)](await json(request));
    response.end(JSON.stringify(result ?? null));
  } catch (error) {
    response.writeHead(503).end(String(error));
  }
}).listen(Number(port), "127.0.0.1");
