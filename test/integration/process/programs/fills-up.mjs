// Writes until storage fails, then prints the error of each kind of call.
//
// Prints `k KEY` for each acknowledged command. If the second argument names a filler file, removes
// it and prints `after KEY` for each stored key. The third argument selects the recovery: by "this"
// node, by the "next" one, or by the next after closing this one in the "middle" of its recovery.
import { EventEmitter, once } from "node:events";
import { rmSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { createNode } from "raft-kv";
import { counterModule, described } from "./modules.mjs";

const [directory = "", filler, way] = process.argv.slice(2);
const ballast = "x".repeat(4_000);
const policy = { maxShards: 1 };
/** @type {import("raft-kv").DataModule<number, unknown, number>} */
const group = { init: () => 0, command: (state) => [state, state + 1], query: (state) => state };

/** @type {string[]} */
const errors = [];
const ignore = () => undefined;
const logged = new EventEmitter();
/** @param {string} line */
const keep = (line) => {
  errors.push(line);
  if (line.startsWith("journal:")) logged.emit("journal");
};
const logger = { debug: ignore, info: ignore, warn: ignore, error: keep };
const journalSpoke = once(logged, "journal");
const node = createNode({ dataDir: directory, logger, admin: { port: 0 } });
await node.fleet.activate("zone");
await node.kv.init();
const keyspace = await node.kv.openKeyspace("kv", counterModule, null, policy);
/** @type {string[]} */
const warnings = [];
node.kv.events.on("warning", ({ code }) => warnings.push(code));
const warned = once(node.kv.events, "warning");

/** @type {unknown} */
let failed;
for (let key = 0; failed === undefined; key += 8) {
  await Promise.all(
    Array.from({ length: 8 }, async (_, at) => {
      try {
        await keyspace.command(`key-${key + at}`, { ballast });
        console.log(`k key-${key + at}`);
      } catch (error) {
        failed ??= error;
      }
    }),
  );
}

/** @type {Record<string, () => Promise<unknown>>} */
const calls = {
  command: () => keyspace.command("more", { ballast: "" }),
  "command again": () => keyspace.command("more", { ballast: "" }),
  registerKeyspace: () => node.kv.registerKeyspace("more", counterModule, null, policy),
  commandOnAllKeys: () => keyspace.commandOnAllKeys({ ballast: "" }),
  setKeyspacePolicy: () => node.kv.setKeyspacePolicy("kv", { maxShards: 2 }),
  query: () => keyspace.query("key-0", "get"),
  "query of a key that is not there": () => keyspace.query("more", "get"),
  keys: () => keyspace.keys()[Symbol.asyncIterator]().next(),
  addConsensusGroup: () => node.fleet.addConsensusGroup("g", 1, { module: group }),
};
/** @type {Record<string, unknown>} */
const refusals = {};
for (const [name, call] of Object.entries(calls)) {
  // Immediate retries must not starve the event loop.
  let hasTurned = false;
  void setTimeout(0).then(() => {
    hasTurned = true;
  });
  do refusals[name] = await call().then(() => "it was accepted", described);
  while (!hasTurned);
}
// The storage warning may arrive shortly after the failed calls.
await Promise.all([warned, journalSpoke]);
const probe = await fetch(`http://${node.fleet.adminAddress}/readyz`);
const readiness = { status: probe.status, ...(await node.fleet.readiness()) };
const metrics = await node.fleet.metrics();
const told = { failed: described(failed), refusals, warnings, errors, readiness, metrics };
console.log(JSON.stringify(told));
if (filler !== undefined && way === "this") {
  rmSync(filler);
  /** @type {string[]} */
  const codes = [];
  for (let isServed = false; !isServed;) {
    const call = keyspace.command("written again", { ballast: "" });
    const code = await call.then(
      () => "served",
      (error) => error.code,
    );
    if (codes.at(-1) !== code) codes.push(code);
    isServed = code === "served";
    await setTimeout(10);
  }
  console.log(`codes ${codes}`);
  for await (const key of keyspace.keys()) console.log(`after ${key}`);
  const again = await fetch(`http://${node.fleet.adminAddress}/readyz`);
  console.log(`ready ${again.status}`);
}
if (filler !== undefined && way === "middle") {
  rmSync(filler);
  const isOpening = async () => (await node.fleet.readiness()).reasons[0]?.endsWith("activating");
  while (!(await isOpening())) await setTimeout(1);
}
await node.close();
console.log("closed");

if (filler !== undefined && way !== "this") {
  rmSync(filler, { force: true });
  const again = createNode({ dataDir: directory });
  await again.fleet.activate("zone");
  await again.kv.init();
  const reopened = await again.kv.openKeyspace("kv", counterModule, null, policy);
  await reopened.command("written again", { ballast: "" });
  for await (const key of reopened.keys()) console.log(`after ${key}`);
  await again.close();
}
