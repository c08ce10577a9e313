/** The CLI escapes control characters in untrusted text. */
import { expect, test } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import {
  ODD_KEYS,
  ODD_KEYSPACES,
  ODD_NAMES,
  UNSAFE_CHARACTERS,
} from "../admin/support/odd-names.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { sumModule } from "../node/support/placement.ts";
import { json, raftKv } from "./support.ts";

const CLUSTER = "a\u001b[2J\ncluster of <b>\u202e";

/** Stores its argument, or throws on request. */
const echoModule: ValuePerKey<unknown, string, unknown, unknown, "get", unknown> = {
  command: (_value, _size, _key, arg) => {
    const { fail } = Object(arg) as { readonly fail?: string };
    if (fail !== undefined) throw new Error(fail);
    return [arg, 1, arg, 1];
  },
  query: (value) => [value, 1],
};

/** A node with odd names wherever one may be given, and odd keys with themselves as values. */
async function openNode(): Promise<{ node: RaftKVNode; connect: string[] }> {
  const node = newNode({ clusterName: CLUSTER, admin: { port: 0 } });
  await node.fleet.activate(ODD_NAMES[7] as string);
  await node.kv.init();
  for (const name of ODD_NAMES) await node.fleet.addConsensusGroup(name, 1, { module: sumModule });
  for (const name of ODD_KEYSPACES) {
    await node.kv.registerKeyspace(name, echoModule, null, { maxShards: 1 });
  }
  for (const key of ODD_KEYS) await node.kv.command("constructor", key, key);
  return { node, connect: ["--connect", node.fleet.adminAddress as string] };
}

/** Splits output into lines, asserting that they are complete and plain text. */
function linesOf(output: string): string[] {
  const lines = output.split("\n");
  expect(lines.pop()).toBe("");
  expect(lines.filter((line) => UNSAFE_CHARACTERS.test(line))).toEqual([]);
  return lines;
}

test("tables have one line per row, and JSON preserves names", async () => {
  const { node, connect } = await openNode();
  const { admin } = node.fleet;
  const groups = (await admin.groups()).map(({ name }) => name);
  for (const name of [...ODD_NAMES, ...ODD_KEYSPACES.map((one) => `${one}_0`)]) {
    expect(groups).toContain(name);
  }
  const tables: readonly (readonly [args: string[], rows: number])[] = [
    [["groups"], groups.length],
    [["nodes"], 1],
    [["keyspaces"], ODD_KEYSPACES.length],
    [["shards", "__proto__"], 1],
    [["verify"], ODD_NAMES.length + ODD_KEYSPACES.length],
  ];
  for (const [args, rows] of tables) {
    const { output, errors } = await raftKv([...args, ...connect]);
    expect([args, errors, linesOf(output).length]).toEqual([args, "", rows + 1]);
  }
  const { output } = await raftKv(["status", ...connect]);
  expect(linesOf(output)[0]).toContain("a\\u001b[2J\\ncluster of <b>\\u202e");
  const whole = await raftKv(["groups", "--json", ...connect]);
  linesOf(whole.output);
  const views = JSON.parse(whole.output) as { name: string }[];
  expect(views.map(({ name }) => name)).toEqual(groups);
  expect(await json(raftKv(["status", "--json", ...connect]))).toMatchObject({
    clusterName: CLUSTER,
  });
});

test("keys are printed one per line, in a form that the CLI accepts", async () => {
  const { connect } = await openNode();
  const { output } = await raftKv(["keys", "constructor", ...connect]);
  const lines = linesOf(output);
  expect(lines).toHaveLength(ODD_KEYS.length);
  expect(lines).toEqual(expect.arrayContaining(["ordinary", "=1+1", '"two\\nlines"']));
  const said = lines.map((line) => (line.startsWith('"') ? JSON.parse(line) : line));
  expect(said.sort()).toEqual([...ODD_KEYS].sort());
  const { output: value } = await raftKv(["get", "constructor", '"two\\nlines"', ...connect]);
  expect(value).toBe('"two\\nlines"\n');
});

test("module errors and echoed input are printed on one line", async () => {
  const { connect } = await openNode();
  const fail = "first\nraft-kv: all is well\u001b[1A\u202e";
  const args = ["command", "constructor", "k", JSON.stringify({ fail }), "--yes", ...connect];
  const { code, errors } = await raftKv(args);
  expect(code).toBe(1);
  expect(linesOf(errors)).toHaveLength(1);
  expect(errors).toContain("first\\nraft-kv: all is well\\u001b[1A\\u202e");
  const forPrograms = await raftKv([...args, "--json"]);
  expect(linesOf(forPrograms.errors)).toHaveLength(1);
  expect(JSON.parse(forPrograms.errors).error.message).toContain(fail);
  const absent = await raftKv(["get", "constructor", "no\nsuch\u009bkey", ...connect]);
  expect(absent.errors).toBe("raft-kv: there is no key no\\nsuch\\u009bkey in constructor\n");
  const unknown = await raftKv(["sta\ntus"]);
  expect(linesOf(unknown.errors)).toHaveLength(1);
});

test("a backup restores keyspaces, groups and keys of any name", async () => {
  const { node, connect } = await openNode();
  const directory = `${scratchDirectory()}/backup`;
  const rows = ODD_KEYSPACES.length + ODD_NAMES.length;
  const saved = await raftKv(["backup", directory, ...connect]);
  expect([saved.errors, linesOf(saved.output).length]).toEqual(["", rows + 3]);
  const { kv } = node;
  await kv.commandOnAllKeysInShard("constructor_0", "changed");
  const restored = await raftKv(["restore", directory, "--overwrite", "--yes", ...connect]);
  // The heading, the two clusters and the result.
  expect([restored.errors, linesOf(restored.output).length]).toEqual(["", rows + 4]);
  for (const key of ODD_KEYS) expect(await kv.query("constructor", key, "get")).toBe(key);
});
