/** Opens clients in consecutive worker threads. The main thread never loads the addon. */
import { once } from "node:events";
import { Worker } from "node:worker_threads";

const workerData = {
  isClient: true,
  directory: null,
  durability: "buffered",
  memoryBytes: 2 ** 40,
  clusterName: "child",
  logLevel: "error",
  heartbeatIntervalMs: 250,
  electionTimeoutMs: 1000,
  eraseWithinMs: 86_400_000,
  eventQueueBytesMax: 1 << 20,
  eventBatchBytesMax: 1 << 16,
};
for (let round = 0; round < 5; round++) {
  const worker = new Worker(new URL("worker.mjs", import.meta.url), { workerData });
  const [{ code, message }] = await once(worker, "message");
  if (code !== "opened") throw new Error(message);
  await worker.terminate();
}
