/** A client in a worker thread. On a message, it writes and then stores 1 in the shared word. */
import { parentPort, workerData } from "node:worker_threads";
import { connect, openStore } from "raft-kv";

const { seeds, name, done } = workerData;
const client = await connect({ seeds, logger: null });
const store = await openStore({ kv: client.kv, name });
await store.set("warm", 0);
const put = async () => {
  await store.set("key", "new");
  return [await store.setIfAbsent("key", "other"), await store.delete("warm")];
};
parentPort.once("message", async (kind) => {
  const results = kind === "command" ? [await store.increment("key")] : await put();
  Atomics.store(done, 0, 1);
  Atomics.notify(done, 0);
  await client.close();
  parentPort.postMessage(results);
});
parentPort.postMessage("ready");
