/** Opens a sample data directory, repeats its calls that have an id, and prints their results. */
import { createNode } from "raft-kv";
import { values } from "./program.mjs";

const [dataDir = ""] = process.argv.slice(2);
const node = createNode({ dataDir, logger: null });
await node.fleet.activate("zone");
await node.kv.init();
for (const name of ["participant", "home", "layers"]) await node.kv.bindKeyspace(name, values);
const repeat = node.kv
  .atomic()
  .command("participant", "resolved", { add: 1 })
  .command("home", "resolved", { add: 2 });
console.log(JSON.stringify(await repeat.commit({ id: "first", timeout: 60_000 })));
console.log(
  await node.kv.command("layers", "client", { add: 1 }, { id: "first", timeout: 60_000 }),
);
await node.close();
