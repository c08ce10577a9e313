/** Clients in their own processes and in worker threads, on the built package. */
import { expect, it } from "vitest";
import { sumOf } from "../node/support/metrics.ts";
import { type Ended, startCommand } from "../process/support/programs.ts";
import { CLIENT_SECRET, SECRET, startMembers } from "./members.ts";

const SECRETS = { secret: SECRET, clientSecret: CLIENT_SECRET };

/** Starts a member, and returns a function that runs a script in its clients' environment. */
async function scriptRunner(): Promise<(source: string) => Promise<Ended>> {
  return runnerFor((await startMembers(1, SECRETS)).seeds);
}

function runnerFor(seeds: readonly string[]): (source: string) => Promise<Ended> {
  const environment = { RAFT_KV_SEEDS: seeds.join(), RAFT_KV_CLIENT_SECRET: CLIENT_SECRET };
  return (source) => startCommand(process.execPath, ["-e", source], environment).ended;
}

function withClient(body: string): string {
  return `import("raft-kv").then(async ({ connect, openStore }) => {
    const client = await connect();
    ${body}
  })`;
}

it("a script exits silently after close, or after its last call if it is unreferenced", async () => {
  const run = await scriptRunner();
  const use = `const store = await openStore({ kv: client.kv });
    await store.increment("n");
    console.log(String(await store.get("n")));`;
  expect(await run(withClient(`${use} await client.close();`))).toMatchObject({
    code: 0,
    output: "1\n",
    errors: "",
  });
  expect(await run(withClient(`client.unref(); ${use}`))).toMatchObject({
    code: 0,
    output: "2\n",
    errors: "",
  });
});

it("an unreferenced script reports its calls before it exits", async () => {
  const { member, seeds } = await startMembers(1, SECRETS);
  const script = withClient(`client.unref();
    for (let at = 0; at < 3; at++) await client.kv.command("counts", "a", "add");`);
  expect(await runnerFor(seeds)(script)).toMatchObject({ code: 0, output: "", errors: "" });
  await expect.poll(async () => sumOf(await member.metrics(), "client_commands_total")).toBe(3);
});

it("an unreferenced script stays alive while a queue call waits for another process", async () => {
  const run = await scriptRunner();
  const script = withClient(`const { openQueue } = await import("raft-kv/parts");
    const queue = await openQueue("jobs", { kv: client.kv });
    await queue.add(1);
    const turn = { process: "crashed", duration: 1000 };
    await client.kv.command("jobs", "queue", { type: "expire", turn });
    client.unref();
    console.log(String(await queue.removeDead()));`);
  expect(await run(script)).toMatchObject({ code: 0, output: "0\n", errors: "" });
});

it("worker threads are independent clients, even if one is terminated during calls", async () => {
  const run = await scriptRunner();
  const busy = withClient(`for (let calls = 0; ; calls++) {
    await client.kv.command("counts", "busy", "add");
    if (calls === 10) require("node:worker_threads").parentPort.postMessage("busy");
  }`);
  const counting = withClient(`const store = await openStore({ kv: client.kv });
    for (let calls = 0; calls < 50; calls++) await store.increment("n");
    await client.close();`);
  const main = withClient(`const { once } = require("node:events");
    const start = (source) => new (require("node:worker_threads").Worker)(source, { eval: true });
    const busy = start(${JSON.stringify(busy)});
    const exits = [1, 2].map(() => once(start(${JSON.stringify(counting)}), "exit"));
    await once(busy, "message");
    await Promise.all([busy.terminate(), ...exits]);
    console.log(String(await (await openStore({ kv: client.kv })).get("n")));
    await client.close();`);
  expect(await run(main)).toMatchObject({ code: 0, output: "100\n", errors: "" });
});

it("worker threads hold read leases of their own, and can be terminated with them", async () => {
  const run = await scriptRunner();
  const reading = `import("raft-kv").then(async ({ connect, openStore }) => {
    const client = await connect({ localReads: true });
    const store = await openStore({ kv: client.kv });
    const { parentPort } = require("node:worker_threads");
    while (!/outcome="local"} [1-9]/.test(await client.metrics()))
      for (let reads = 0; reads < 100; reads++) await store.get("n");
    parentPort.on("message", async () => parentPort.postMessage(await store.get("n")));
    parentPort.postMessage("local");
    for (;;) await store.get("n");
  })`;
  const main = withClient(`const { once } = require("node:events");
    const { Worker } = require("node:worker_threads");
    const store = await openStore({ kv: client.kv });
    const workers = [1, 2].map(() => new Worker(${JSON.stringify(reading)}, { eval: true }));
    await Promise.all(workers.map((worker) => once(worker, "message")));
    for (const worker of workers) {
      await store.increment("n");
      worker.postMessage("read");
      console.log(String(await once(worker, "message")));
      await worker.terminate();
    }
    await client.close();`);
  expect(await run(main)).toMatchObject({ code: 0, output: "1\n2\n", errors: "" });
});
