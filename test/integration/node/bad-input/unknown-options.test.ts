/**
 * Every public function that takes options or a policy rejects unknown names and suggests the
 * likely one. The functions are discovered from the sources, so a new one fails this test until it
 * is added to the table.
 */
import { readFileSync } from "node:fs";
import ts from "typescript";
import { afterAll, beforeAll, expect, it } from "vitest";
import { configure, createNode, type Keyspace, type RaftKVNode } from "../../../../ts/index.ts";
import {
  assertValuePerKey,
  checkValuePerKey,
  createTestCluster,
} from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { mapModule, registerModule } from "../support/modules.ts";

/** The source files that declare the public functions. */
const PUBLIC = [
  ...[
    "ts/node/api/node.ts",
    "ts/parts/nodes.ts",
    "ts/node/api/raft-fleet.ts",
    "ts/node/api/raft-kv.ts",
    "ts/node/api/keyspace.ts",
  ],
  ...[
    "ts/admin/admin.ts",
    "ts/tools/testing/cluster/cluster.ts",
    "ts/tools/testing/module/check.ts",
  ],
];
/** Matches the type names of options and policies. */
const OPTIONS = /(Options|Config|Policy|Examples)\b/;

interface Case {
  /** A misspelt option name and the intended name. */
  readonly typo: readonly [given: string, meant: string];
  readonly call: (options: never) => unknown;
  readonly code?: "INVALID_POLICY";
}

const policy = { maxShards: 4 };
let node: RaftKVNode;
let keyspace: Keyspace<string, unknown, unknown, unknown, unknown>;

async function activate(node: RaftKVNode, options?: never): Promise<void> {
  try {
    await node.fleet.activate("zone", options);
  } finally {
    await node.close();
  }
}

const ofNode = ["dataDirr", "dataDir"] as const;
const ofCall = ["timout", "timeout"] as const;
const ofServer = ["prot", "port"] as const;
const ofGroups = ["replica", "replicas"] as const;
const ofPolicy = ["maxShard", "maxShards"] as const;
const ofExamples = ["querys", "queries"] as const;
const ofList = ["prefx", "prefix"] as const;
const ofBackup = ["onProgres", "onProgress"] as const;

const cases: Record<string, readonly Case[]> = {
  createNode: [{ typo: ofNode, call: (options) => activate(createNode(options)) }],
  configure: [{ typo: ofNode, call: configure }],
  "RaftFleetFunctions.activate": [
    { typo: ofNode, call: (options) => activate(createNode(), options) },
  ],
  "RaftFleetFunctions.addConsensusGroup": [
    { typo: ["hooks", "hook"], call: (config) => node.fleet.addConsensusGroup("new", 1, config) },
  ],
  "RaftFleetFunctions.command": [
    { typo: ofCall, call: (options) => node.fleet.command("group", { write: 1 }, options) },
  ],
  "RaftFleetFunctions.query": [
    { typo: ofCall, call: (options) => node.fleet.query("group", "read", options) },
  ],
  "RaftFleetFunctions.queryNonLeader": [
    { typo: ofCall, call: (options) => node.fleet.queryNonLeader("group", "read", options) },
  ],
  "RaftFleetFunctions.metrics": [
    { typo: ["shard", "shards"], call: (options) => node.fleet.metrics(options) },
  ],
  "RaftFleetFunctions.adminServer": [
    { typo: ofServer, call: (options) => node.fleet.adminServer(options) },
  ],
  "RaftFleetFunctions.dashboard": [
    { typo: ofServer, call: (options) => node.fleet.dashboard(options) },
  ],
  "RaftFleetFunctions.recoverGroups": [
    { typo: ["lostNode", "lostNodes"], call: (options) => node.fleet.recoverGroups(options) },
  ],
  "Node.metrics": [{ typo: ["shard", "shards"], call: (options) => node.metrics(options) }],
  "RaftKVFunctions.registerKeyspace": [
    {
      ...{ typo: ofPolicy, code: "INVALID_POLICY" },
      call: (given) => node.kv.registerKeyspace("new", mapModule, null, given),
    },
    {
      typo: ofGroups,
      call: (options) => node.kv.registerKeyspace("new", mapModule, null, policy, options),
    },
  ],
  "RaftKVFunctions.openKeyspace": [
    {
      ...{ typo: ofPolicy, code: "INVALID_POLICY" },
      call: (given) => node.kv.openKeyspace("kv", mapModule, null, given),
    },
    {
      typo: ofGroups,
      call: (options) => node.kv.openKeyspace("kv", mapModule, null, policy, options),
    },
  ],
  "RaftKVFunctions.bindKeyspace": [
    { typo: ofGroups, call: (options) => node.kv.bindKeyspace("kv", mapModule, null, options) },
  ],
  "RaftFleetFunctions.setConsensusGroupOptions": [
    {
      typo: ofGroups,
      call: (options) => node.fleet.setConsensusGroupOptions("group", options),
    },
  ],
  "RaftKVFunctions.openSchedules": [
    { typo: ["leese", "lease"], call: (options) => node.kv.openSchedules("jobs", options) },
  ],
  "RaftKVFunctions.setKeyspaceOptions": [
    { typo: ofGroups, call: (options) => node.kv.setKeyspaceOptions("kv", options) },
  ],
  "RaftKVFunctions.setKeyspacePolicy": [
    {
      ...{ typo: ofPolicy, code: "INVALID_POLICY" },
      call: (given) => node.kv.setKeyspacePolicy("kv", given),
    },
  ],
  "RaftKVFunctions.command": [
    { typo: ofCall, call: (options) => node.kv.command("kv", "key", "unset", options) },
  ],
  "RaftKVFunctions.query": [
    { typo: ofCall, call: (options) => node.kv.query("kv", "key", "get", options) },
  ],
  "RaftKVFunctions.commandOnAllKeysInShard": [
    { typo: ofCall, call: (options) => node.kv.commandOnAllKeysInShard("kv_0", "unset", options) },
  ],
  "Keyspace.command": [
    { typo: ofCall, call: (options) => keyspace.command("key", "unset", options) },
  ],
  "Keyspace.query": [{ typo: ofCall, call: (options) => keyspace.query("key", "get", options) }],
  "Keyspace.queryMany": [
    { typo: ofCall, call: (options) => keyspace.queryMany([], "get", options) },
  ],
  "Keyspace.commandOnAllKeys": [
    { typo: ofCall, call: (options) => keyspace.commandOnAllKeys("unset", options) },
  ],
  "RaftKVFunctions.transaction": [
    { typo: ofCall, call: (options) => node.kv.transaction(async () => undefined, options) },
  ],
  "RaftKVFunctions.snapshot": [
    { typo: ofCall, call: (options) => node.kv.snapshot(["kv"], async () => undefined, options) },
  ],
  "RaftKVFunctions.list": [{ typo: ofList, call: (options) => node.kv.list("kv", options) }],
  "Keyspace.count": [{ typo: ["prefx", "prefix"], call: (options) => keyspace.count(options) }],
  "Keyspace.clear": [{ typo: ["prefx", "prefix"], call: (options) => keyspace.clear(options) }],
  "Keyspace.list": [{ typo: ofList, call: (options) => keyspace.list(options) }],
  "Keyspace.entries": [{ typo: ofList, call: async (options) => keyspace.entries(options).next() }],
  "Keyspace.delayClose": [
    { typo: ["finnish", "finish"], call: async (options) => keyspace.delayClose(options) },
  ],
  "Keyspace.waitFor": [
    {
      typo: ["intervall", "interval"],
      call: (options) => keyspace.waitFor("key", "get", () => true, options),
    },
  ],
  "Keyspace.watch": [{ typo: ["key", "keys"], call: async (options) => keyspace.watch(options) }],
  "AdminFunctions.drain": [
    { typo: ["wiat", "wait"], call: (options) => node.fleet.admin.drain("nobody", options) },
  ],
  "AdminFunctions.keys": [
    { typo: ["limits", "limit"], call: (options) => node.fleet.admin.keys("kv", options) },
  ],
  "AdminFunctions.backup": [
    { typo: ofBackup, call: (options) => node.fleet.admin.backup("/dev/null/none", options) },
  ],
  "AdminFunctions.backupStatus": [
    { typo: ofBackup, call: (options) => node.fleet.admin.backupStatus("/dev/null/none", options) },
  ],
  "AdminFunctions.restore": [
    {
      typo: ["overwrites", "overwrite"],
      call: (options) => node.fleet.admin.restore("/dev/null/none", options),
    },
  ],
  "AdminFunctions.recover": [
    { typo: ["lostNode", "lostNodes"], call: (options) => node.fleet.admin.recover(options) },
  ],
  createTestCluster: [
    { typo: ["node", "nodes"], call: createTestCluster },
    { typo: ofNode, call: (options) => createTestCluster({ options }) },
  ],
  checkValuePerKey: [
    { typo: ofExamples, call: async (examples) => checkValuePerKey(mapModule, examples) },
  ],
  assertValuePerKey: [
    { typo: ofExamples, call: async (examples) => assertValuePerKey(mapModule, examples) },
  ],
};

beforeAll(async () => {
  node = createNode({ dataDir: ":memory:", logger: null });
  await node.fleet.activate("zone");
  await node.kv.init();
  keyspace = await node.kv.registerKeyspace("kv", mapModule as never, null, policy);
  await node.fleet.addConsensusGroup("group", 1, { module: registerModule });
});
afterAll(() => node.close());

for (const [called, all] of Object.entries(cases)) {
  for (const { typo, call, code = "INVALID_OPTION" } of all) {
    const [misspelt, meant] = typo;
    it(`${called} rejects the unknown option ${misspelt}`, async () => {
      for (const name of [misspelt, "somethingElseEntirely"]) {
        const { message } = await expectCode(() => call({ [name]: 1 } as never), code);
        expect(message).toContain(JSON.stringify(name));
        expect(message.slice(message.indexOf(name) + name.length)).toContain(meant);
      }
    });
  }
}

it("the table covers every public function that takes options or a policy", () => {
  const found = new Set(PUBLIC.flatMap(functionsWithOptions));
  expect([...found].sort()).toEqual(Object.keys(cases).sort());
});

/** Lists the exported functions and public methods in a file that take options or a policy. */
function functionsWithOptions(file: string): string[] {
  const text = readFileSync(new URL(`../../../../${file}`, import.meta.url), "utf8");
  const source = ts.createSourceFile(file, text, ts.ScriptTarget.Latest, true);
  const takes = ({ parameters }: ts.SignatureDeclaration) =>
    parameters.some(({ type }) => type !== undefined && OPTIONS.test(type.getText()));
  const isPublic = (method: ts.MethodDeclaration) =>
    !ts.getModifiers(method)?.some(({ kind }) => kind === ts.SyntaxKind.PrivateKeyword);
  return source.statements.flatMap((statement) => {
    const isExported = /^export\b/.test(statement.getText());
    if (isExported && ts.isFunctionDeclaration(statement)) {
      return takes(statement) ? [String(statement.name?.text)] : [];
    }
    if (!isExported || !ts.isClassDeclaration(statement)) return [];
    const methods = statement.members.filter(ts.isMethodDeclaration).filter(isPublic).filter(takes);
    return methods.map((method) => `${statement.name?.text}.${method.name.getText()}`);
  });
}
