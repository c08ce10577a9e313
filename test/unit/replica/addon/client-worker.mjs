/** A client in a worker thread that keeps calls in flight until it is terminated. */
import { createRequire } from "node:module";
import { parentPort, workerData } from "node:worker_threads";

const { NativeEngine } = createRequire(import.meta.url)("../../../../native/binding.cjs");
const { options, member, address } = workerData;
const engine = await NativeEngine.open({ ...options, isClient: true }, () => {});
await engine.startDialing(null);
engine.setNodeAddress(member, address);
const call = (timeoutMs) =>
  engine.callNode(member, new Uint8Array(8), timeoutMs).catch(() => call(timeoutMs));
for (const timeoutMs of [1, 1, 2, 3, 60_000]) call(timeoutMs);
parentPort.postMessage(engine.identity().node);
