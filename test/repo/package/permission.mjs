// Under the Node.js permission model, a missing permission causes a catchable error that names it.
import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";

if (process.argv[2] === "restricted") {
  const { createNode } = await import("raft-kv");
  const node = createNode({ dataDir: ":memory:", admin: { port: 0 } });
  const refused = await node.fleet.activate("zone").then(
    () => null,
    (error) => error,
  );
  console.log(refused === null ? "listens" : `${refused.code}: ${refused.message}`);
  await node.close();
} else if (process.allowedNodeEnvironmentFlags.has("--allow-net")) {
  const flags = ["--permission", "--allow-addons", "--allow-fs-read=*"];
  const { RAFT_KV_TEST_NODE: emulated } = process.env;
  const [node, ...prefix] =
    emulated && process.platform === "linux" ? JSON.parse(emulated) : [process.execPath];
  const program = [fileURLToPath(import.meta.url), "restricted"];
  const run = (...more) =>
    execFileSync(node, [...prefix, ...flags, ...more, ...program], { encoding: "utf8" });
  if (!/^INVALID_OPTION: .*--allow-net/.test(run())) throw new Error(run());
  if (run("--allow-net") !== "listens\n") throw new Error(run("--allow-net"));
}
