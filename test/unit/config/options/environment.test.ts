/** Variables as environment files and orchestrators deliver them, and cgroup memory limits. */
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { cgroupLimit } from "../../../../ts/config/options/memory.ts";
import { resolveNodeOptions } from "../../../../ts/config/options/node-options.ts";
import { connectionOf } from "../../../../ts/tools/cli/arguments.ts";
import { freeAddresses, waitForActiveNodes } from "../../../integration/node/support/cluster.ts";
import { newNode, openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";

const SECRET = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";
const PLAIN = {
  RAFT_KV_DATA_DIR: "/no such/data",
  RAFT_KV_LISTEN: "127.0.0.1:4400",
  RAFT_KV_ADVERTISE: "a:4400",
  RAFT_KV_SEEDS: "a:1, b:2\nc:3",
  RAFT_KV_CLUSTER: "Shop",
  RAFT_KV_DURABILITY: "Buffered",
  RAFT_KV_MEMORY: "512Mi",
  RAFT_KV_LOG_LEVEL: "WARN",
  RAFT_KV_ADMIN_LISTEN: "4481",
  RAFT_KV_ADMIN_TOKEN: SECRET,
};

afterEach(() => vi.unstubAllEnvs());

test.each(['"_"', "'_'", "_\r", "_\n", " _ ", '"_"\r'])("values written as %j are read", (form) => {
  const environment = Object.fromEntries(
    Object.entries(PLAIN).map(([name, value]) => [name, form.replace("_", value)]),
  );
  expect(resolveNodeOptions({}, environment)).toMatchObject({
    dataDir: "/no such/data",
    listen: "127.0.0.1:4400",
    advertise: "a:4400",
    seeds: ["a:1", "b:2", "c:3"],
    clusterName: "Shop",
    durability: "buffered",
    memory: 512 * 2 ** 20,
    logLevel: "warn",
    admin: { port: 4481, token: SECRET },
  });
  expect(connectionOf({}, environment)).toMatchObject({ port: 4481, token: SECRET });
});

test.each(["RAFT_KV_SECRET", "RAFT_KV_ADMIN_TOKEN", "RAFT_KV_TLS_CA"])(
  "a blank %s does not turn authentication off",
  (name) => {
    for (const blank of ["\n", '""']) {
      expect(() => resolveNodeOptions({ admin: {} }, { [name]: blank })).toThrow(name);
    }
  },
);

test("a directory with data under the verbatim name is not silently replaced by an empty one", () => {
  const dataDir = join(scratchDirectory(), "data\r");
  const environment = { RAFT_KV_DATA_DIR: dataDir };
  mkdirSync(dataDir);
  expect(resolveNodeOptions({}, environment).dataDir).toBe(dataDir.trim());
  writeFileSync(join(dataDir, "format"), "10\n");
  expect(() => resolveNodeOptions({}, environment)).toThrow(/RAFT_KV_DATA_DIR .* Rename it/);
  expect(resolveNodeOptions({ dataDir }, environment).dataDir).toBe(dataDir);
});

test.each(["RAFT_KV_SECRET", "RAFT_KV_ADMIN_TOKEN"])("quotes do not lengthen %s", (name) => {
  const short = SECRET.slice(0, 15);
  expect(() => resolveNodeOptions({ admin: {} }, { [name]: `"${short}"` })).toThrow(name);
});

test("a cluster name matches its other spellings, on disk and between nodes", async () => {
  const dataDir = scratchDirectory();
  const seeds = await freeAddresses(1);
  await (await openNode({ dataDir, listen: seeds[0], clusterName: '"shop"\r' })).close();
  await openNode({ dataDir, listen: seeds[0], clusterName: "shop" });
  await waitForActiveNodes(
    [await openNode({ listen: "127.0.0.1:0", seeds, clusterName: "shop" })],
    2,
  );
});

test.each([
  { peer: "has it without quotes", secret: SECRET },
  { peer: "accepts both spellings, as 0.5.0 does", secret: [`"${SECRET}"`, SECRET] },
])("a quoted secret joins a peer that $peer", async ({ secret }) => {
  const seeds = await freeAddresses(1);
  await openNode({ listen: seeds[0], secret });
  vi.stubEnv("RAFT_KV_SECRET", `"${SECRET}"`);
  await waitForActiveNodes([await openNode({ listen: "127.0.0.1:0", seeds })], 2);
});

test("clients may send a quoted token with or without its quotes", async () => {
  const [address] = await freeAddresses(1);
  vi.stubEnv("RAFT_KV_ADMIN_LISTEN", address);
  vi.stubEnv("RAFT_KV_ADMIN_TOKEN", `"${SECRET}"`);
  await newNode().fleet.activate("zone");
  const statuses = [SECRET, `"${SECRET}"`, '""'].map(async (token) => {
    const headers = { authorization: `Bearer ${token}` };
    return (await fetch(`http://${address}/metrics`, { headers })).ok;
  });
  expect(await Promise.all(statuses)).toEqual([true, true, false]);
});

test.each([
  ["0::/a/b", { "a/b/memory.max": "max", "a/memory.max": "300" }, 300],
  ["0::/a/b", { "a/b/memory.max": "400", "memory.high": "200" }, 200],
  ["5:cpu:/c\n4:memory:/a/b", { "memory/a/memory.limit_in_bytes": "100" }, 100],
  ["0::/a", { "a/memory.max": "max", "c/memory.max": "1" }, Number.POSITIVE_INFINITY],
])("cgroup %j with %j is limited to %d bytes", (own, files, limit) => {
  const mount = scratchDirectory();
  for (const [name, text] of Object.entries({ own, ...files })) {
    mkdirSync(dirname(join(mount, name)), { recursive: true });
    writeFileSync(join(mount, name), `${text}\n`);
  }
  expect(cgroupLimit(join(mount, "own"), mount)).toBe(limit);
});
