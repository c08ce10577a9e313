/**
 * Every public function that takes options or a policy refuses a name that it does not know, and
 * says which one was probably meant. The functions are found in the sources, so that a new one fails
 * here until it is in the table.
 */
import { readFileSync } from "node:fs";
import ts from "typescript";
import { afterAll, beforeAll, expect, it } from "vitest";
import { configure, createNode, type Keyspace, type RaftKVNode } from "../../../ts/index.ts";
import {
  assertValuePerKey,
  checkValuePerKey,
  createTestCluster,
} from "../../../ts/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { mapModule, registerModule } from "../support/modules.ts";

/** Where the functions stand that programs call. */
const PUBLIC = [
  ...["ts/api/node.ts", "ts/api/raft-fleet.ts", "ts/api/raft-kv.ts", "ts/api/keyspace.ts"],
  ...["ts/admin/admin.ts", "ts/testing/cluster/cluster.ts", "ts/testing/module/check.ts"],
];
/** How the types of options and policies are called. */
const OPTIONS = /(Options|Config|Policy|Examples)\b/;

interface Case {
  /** An option's name with a slip in it, and the name that is meant. */
  readonly slip: readonly [given: string, meant: string];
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
const ofBackup = ["onProgres", "onProgress"] as const;

const cases: Record<string, readonly Case[]> = {
  createNode: [{ slip: ofNode, call: (options) => activate(createNode(options)) }],
  configure: [{ slip: ofNode, call: configure }],
  "RaftFleetFunctions.activate": [
    { slip: ofNode, call: (options) => activate(createNode(), options) },
  ],
  "RaftFleetFunctions.addConsensusGroup": [
    { slip: ["hooks", "hook"], call: (config) => node.fleet.addConsensusGroup("new", 1, config) },
  ],
  "RaftFleetFunctions.command": [
    { slip: ofCall, call: (options) => node.fleet.command("group", { write: 1 }, options) },
  ],
  "RaftFleetFunctions.query": [
    { slip: ofCall, call: (options) => node.fleet.query("group", "read", options) },
  ],
  "RaftFleetFunctions.queryNonLeader": [
    { slip: ofCall, call: (options) => node.fleet.queryNonLeader("group", "read", options) },
  ],
  "RaftFleetFunctions.metrics": [
    { slip: ["shard", "shards"], call: (options) => node.fleet.metrics(options) },
  ],
  "RaftFleetFunctions.adminServer": [
    { slip: ofServer, call: (options) => node.fleet.adminServer(options) },
  ],
  "RaftFleetFunctions.dashboard": [
    { slip: ofServer, call: (options) => node.fleet.dashboard(options) },
  ],
  "RaftFleetFunctions.recoverGroups": [
    { slip: ["lostNode", "lostNodes"], call: (options) => node.fleet.recoverGroups(options) },
  ],
  "Node.metrics": [{ slip: ["shard", "shards"], call: (options) => node.metrics(options) }],
  "RaftKVFunctions.registerKeyspace": [
    {
      ...{ slip: ofPolicy, code: "INVALID_POLICY" },
      call: (given) => node.kv.registerKeyspace("new", mapModule, null, given),
    },
    {
      slip: ofGroups,
      call: (options) => node.kv.registerKeyspace("new", mapModule, null, policy, options),
    },
  ],
  "RaftKVFunctions.openKeyspace": [
    {
      ...{ slip: ofPolicy, code: "INVALID_POLICY" },
      call: (given) => node.kv.openKeyspace("kv", mapModule, null, given),
    },
    {
      slip: ofGroups,
      call: (options) => node.kv.openKeyspace("kv", mapModule, null, policy, options),
    },
  ],
  "RaftKVFunctions.bindKeyspace": [
    { slip: ofGroups, call: (options) => node.kv.bindKeyspace("kv", mapModule, null, options) },
  ],
  "RaftFleetFunctions.setConsensusGroupOptions": [
    {
      slip: ofGroups,
      call: (options) => node.fleet.setConsensusGroupOptions("group", options),
    },
  ],
  "RaftKVFunctions.openSchedules": [
    { slip: ["leese", "lease"], call: (options) => node.kv.openSchedules("jobs", options) },
  ],
  "RaftKVFunctions.setKeyspaceOptions": [
    { slip: ofGroups, call: (options) => node.kv.setKeyspaceOptions("kv", options) },
  ],
  "RaftKVFunctions.setKeyspacePolicy": [
    {
      ...{ slip: ofPolicy, code: "INVALID_POLICY" },
      call: (given) => node.kv.setKeyspacePolicy("kv", given),
    },
  ],
  "RaftKVFunctions.command": [
    { slip: ofCall, call: (options) => node.kv.command("kv", "key", "unset", options) },
  ],
  "RaftKVFunctions.query": [
    { slip: ofCall, call: (options) => node.kv.query("kv", "key", "get", options) },
  ],
  "RaftKVFunctions.commandOnAllKeysInShard": [
    { slip: ofCall, call: (options) => node.kv.commandOnAllKeysInShard("kv_0", "unset", options) },
  ],
  "Keyspace.command": [
    { slip: ofCall, call: (options) => keyspace.command("key", "unset", options) },
  ],
  "Keyspace.query": [{ slip: ofCall, call: (options) => keyspace.query("key", "get", options) }],
  "Keyspace.commandOnAllKeys": [
    { slip: ofCall, call: (options) => keyspace.commandOnAllKeys("unset", options) },
  ],
  "Keyspace.delayClose": [
    { slip: ["finnish", "finish"], call: async (options) => keyspace.delayClose(options) },
  ],
  "Keyspace.waitFor": [
    {
      slip: ["intervall", "interval"],
      call: (options) => keyspace.waitFor("key", "get", () => true, options),
    },
  ],
  "Keyspace.watch": [{ slip: ["key", "keys"], call: async (options) => keyspace.watch(options) }],
  "AdminFunctions.drain": [
    { slip: ["wiat", "wait"], call: (options) => node.fleet.admin.drain("nobody", options) },
  ],
  "AdminFunctions.keys": [
    { slip: ["limits", "limit"], call: (options) => node.fleet.admin.keys("kv", options) },
  ],
  "AdminFunctions.backup": [
    { slip: ofBackup, call: (options) => node.fleet.admin.backup("/dev/null/none", options) },
  ],
  "AdminFunctions.backupStatus": [
    { slip: ofBackup, call: (options) => node.fleet.admin.backupStatus("/dev/null/none", options) },
  ],
  "AdminFunctions.restore": [
    {
      slip: ["overwrites", "overwrite"],
      call: (options) => node.fleet.admin.restore("/dev/null/none", options),
    },
  ],
  "AdminFunctions.recover": [
    { slip: ["lostNode", "lostNodes"], call: (options) => node.fleet.admin.recover(options) },
  ],
  createTestCluster: [
    { slip: ["node", "nodes"], call: createTestCluster },
    { slip: ofNode, call: (options) => createTestCluster({ options }) },
  ],
  checkValuePerKey: [
    { slip: ofExamples, call: async (examples) => checkValuePerKey(mapModule, examples) },
  ],
  assertValuePerKey: [
    { slip: ofExamples, call: async (examples) => assertValuePerKey(mapModule, examples) },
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
  for (const { slip, call, code = "INVALID_OPTION" } of all) {
    const [misspelt, meant] = slip;
    it(`${called} knows no ${misspelt}`, async () => {
      for (const name of [misspelt, "somethingElseEntirely"]) {
        const { message } = await expectCode(() => call({ [name]: 1 } as never), code);
        expect(message).toContain(JSON.stringify(name));
        expect(message.slice(message.indexOf(name) + name.length)).toContain(meant);
      }
    });
  }
}

it("has every public function that takes options or a policy", () => {
  expect(PUBLIC.flatMap(takersOfOptions).sort()).toEqual(Object.keys(cases).sort());
});

/** The exported functions of a file, and the public methods of its exported classes. */
function takersOfOptions(file: string): string[] {
  const text = readFileSync(new URL(`../../../${file}`, import.meta.url), "utf8");
  const source = ts.createSourceFile(file, text, ts.ScriptTarget.Latest, true);
  const takes = ({ parameters }: ts.SignatureDeclaration) =>
    parameters.some(({ type }) => type !== undefined && OPTIONS.test(type.getText()));
  const isOpen = (method: ts.MethodDeclaration) =>
    !ts.getModifiers(method)?.some(({ kind }) => kind === ts.SyntaxKind.PrivateKeyword);
  return source.statements.flatMap((statement) => {
    const isExported = /^export\b/.test(statement.getText());
    if (isExported && ts.isFunctionDeclaration(statement)) {
      return takes(statement) ? [String(statement.name?.text)] : [];
    }
    if (!isExported || !ts.isClassDeclaration(statement)) return [];
    const methods = statement.members.filter(ts.isMethodDeclaration).filter(isOpen).filter(takes);
    return methods.map((method) => `${statement.name?.text}.${method.name.getText()}`);
  });
}
