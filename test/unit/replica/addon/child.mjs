/**
 * A child process for the exit tests. It uses the binding directly, so that nothing else can keep
 * the process alive.
 */
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { createRequire } from "node:module";
import { Worker } from "node:worker_threads";

const { NativeEngine } = createRequire(import.meta.url)("../../../../native/binding.cjs");
const [, , mode, directory] = process.argv;
const OPTIONS = {
  directory: directory ?? null,
  durability: "buffered",
  memoryBytes: 2 ** 40,
  clusterName: "child",
  logLevel: "error",
  heartbeatIntervalMs: 250,
  electionTimeoutMs: 1000,
  eraseWithinMs: 86_400_000,
  eventQueueBytesMax: 1 << 20,
  isClient: false,
  eventBatchBytesMax: 1 << 16,
};
const open = () => NativeEngine.open(OPTIONS, () => {});
/** Closes and releases the engine, as ts/replica/addon does. */
const close = async (engine) => {
  await engine.close();
  engine.release();
};
const threads = () => readdirSync("/proc/self/task").length;

const MODES = {
  /** Exits naturally after close. */
  async close() {
    const engine = await open();
    await engine.createGroup(1, new Uint8Array(4));
    await close(engine);
  },
  /** Exits naturally after unref, closing the engine during teardown. */
  async unref() {
    const engine = await open();
    await engine.createGroup(1, new Uint8Array(4));
    engine.unref();
  },
  /** Stays alive until killed. */
  async hold() {
    const engine = await open();
    engine.unref();
    engine.ref();
    process.send("open");
  },
  /** Exits with operations in flight. */
  async exit() {
    const engine = await open();
    engine.createGroup(1, new Uint8Array(4));
    open();
    process.exit(7);
  },
  /** Opens and closes repeatedly, and reports resource counts. */
  async rounds() {
    const measured = [];
    for (let round = 1; round <= 220; round++) {
      const engine = await open();
      if (round % 10 === 0) await engine.createGroup(1, new Uint8Array(4));
      await close(engine);
      if (round === 20 || round === 220) measured.push([threads(), descriptors()]);
    }
    process.send(measured);
    process.disconnect();
  },
  /** Terminates clients in worker threads, and reports resource counts. */
  async terminate() {
    const engine = await open();
    const address = await engine.listen({
      listen: "127.0.0.1:0",
      advertise: null,
      tls: null,
      roles: [],
    });
    const workerData = { options: OPTIONS, member: engine.identity().node, address };
    const measured = [];
    for (let round = 1; round <= 20; round++) {
      const worker = new Worker(new URL("client-worker.mjs", import.meta.url), { workerData });
      const [client] = await once(worker, "message");
      const push = () => engine.callNode(client, new Uint8Array(8), 1).catch(({ code }) => code);
      while ((await push()) !== "TIMED_OUT");
      const terminated = worker.terminate();
      while ((await push()) !== "NOT_SENT");
      await terminated;
      if (round === 2 || round === 20) measured.push(threads() + descriptors());
    }
    await engine.createGroup(1, new Uint8Array(4));
    await close(engine);
    process.send(measured, () => process.disconnect());
  },
  /** Loads the addon in a worker thread. */
  async worker() {
    const engine = await open();
    const worker = new Worker(new URL("worker.mjs", import.meta.url), { workerData: OPTIONS });
    worker.on("message", (message) => process.send(message));
    worker.on("exit", async () => {
      await close(engine);
      process.disconnect();
    });
  },
};

function descriptors() {
  return readdirSync("/proc/self/fd").length + process.getActiveResourcesInfo().length;
}

await MODES[mode]();
