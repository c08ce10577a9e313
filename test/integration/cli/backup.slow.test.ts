/** The built CLI's `backup`, `restore` and `recover` commands. */
import { readdirSync, readFileSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { expect, test, vi } from "vitest";
import { ClusterSource } from "../../../ts/admin/backup/source.ts";
import type { BackupView, RaftKVNode } from "../../../ts/index.ts";
import { restore } from "../../../ts/tools/cli/commands/restore.ts";
import { Connection } from "../../../ts/tools/cli/connection.ts";
import { ProgressBar } from "../../../ts/tools/cli/progress.ts";
import { Screen } from "../../../ts/tools/cli/screen.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { mapModule } from "../node/support/modules.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { addGroups, waitForPlacement } from "../node/support/placement.ts";
import { json, raftKv, startRaftKv } from "./support.ts";

const TOKEN = "a-token-that-is-long-enough";
const LARGE = { map: new Map([["text", "x".repeat(2_000_000)]]) };

/** A node with the code of keyspace "kv", and a CLI runner for it. */
async function openNode() {
  const node = newNode({ admin: { port: 0, token: TOKEN } });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.openKeyspace("kv", mapModule, null, { maxShards: 4 });
  const RAFT_KV_CONNECT = node.fleet.adminAddress as string;
  const environment = { RAFT_KV_CONNECT, RAFT_KV_ADMIN_TOKEN: TOKEN };
  return { node, environment, run: (...args: string[]) => raftKv(args, environment) };
}

test("a backup is written, checked, and restored elsewhere", async () => {
  const directory = join(scratchDirectory(), "backup");
  const from = await openNode();
  const { kv, fleet } = from.node;
  for (let at = 0; at < 500; at++) await kv.command("kv", at, { set: new Date(at) });
  await kv.command("kv", "large", { set: LARGE });
  await fleet.admin.split("kv_0");
  const written = await from.run("backup", directory);
  expect([written.code, written.errors]).toEqual([0, ""]);
  expect(written.output).toMatch(/^kv +501 +\d +[\d.]+ MiB +1-kv\.\w+\.entries$/m);
  expect(written.output).toContain(`${directory} is written: 501 keys`);
  const again = await from.run("backup", directory);
  expect([again.code, again.errors]).toEqual([1, expect.stringContaining("is not empty")]);
  const none = await json(
    from
      .run("backup", `${directory}-2`, "--keyspaces", "none", "--json")
      .then(({ errors, ...ended }) => ({ ...ended, output: errors, errors: "" })),
    1,
  );
  expect(none).toMatchObject({ error: { code: "NO_SUCH_KEYSPACE", action: "fix" } });
  await from.node.close();

  // Nothing listens at this address.
  const nowhere = { RAFT_KV_CONNECT: "127.0.0.1:1" };
  const checked = await raftKv(["backup", "--status", directory], nowhere);
  expect(checked.output).toContain(`${directory} is intact: 501 keys`);
  const view = (await json(
    raftKv(["backup", directory, "--status", "--json"], nowhere),
  )) as BackupView;
  expect(view).toMatchObject({ keys: 501, keyspaces: [{ name: "kv", ranges: [{}, {}] }] });
  const unasked = await raftKv(["restore", directory, "--yes"], nowhere);
  expect([unasked.code, unasked.errors]).toEqual([
    1,
    expect.stringContaining("nothing is listening"),
  ]);

  const to = await openNode();
  const refused = await to.run("restore", directory);
  expect([refused.code, refused.errors]).toEqual([1, expect.stringContaining("--yes")]);
  expect(await json(to.run("restore", directory, "--yes", "--json"))).toEqual({
    ...{ directory, time: view.startedAt, keys: 501, leftAlone: [], omitted: [] },
    from: { name: view.clusterName, id: view.clusterId },
    into: { name: view.clusterName, id: expect.any(String) },
    keyspaces: [{ name: "kv", keys: 501, placed: 501, equal: 0, overwritten: 0, deleted: 0 }],
  });
  expect(await to.node.kv.query("kv", "large", "get")).toEqual(LARGE);
  expect(await to.node.kv.query("kv", 77, "get")).toEqual(new Date(77));
  await to.node.kv.command("kv", 77, { set: "other" });
  const conflict = await to.run("restore", directory, "--yes");
  expect(conflict.code).toBe(1);
  expect(conflict.errors).toMatch(/^raft-kv: the key 77 of keyspace kv .*\(RESTORE_CONFLICT\)\n$/);
  const overwritten = await to.run("restore", directory, "--yes", "--overwrite");
  expect(overwritten.output).toMatch(/^kv +501 +1 +1 +500$/m);
  expect((await to.run("abandon-restore", "--yes")).output).toContain("no restore or import");
  const onProgress = ({ step }: { step: string }) => {
    if (step === "place") throw new Error("interrupted");
  };
  await expect(to.node.fleet.admin.restore(directory, { onProgress })).rejects.toThrow();
  expect((await to.run("abandon-restore", "--yes")).output).toBe("resumed kv\n");

  const file = join(directory, readdirSync(directory).sort()[0] as string);
  truncateSync(file, readFileSync(file).length - 1);
  const cut = await raftKv(["backup", "--status", directory, "--json"], nowhere);
  expect([cut.code, cut.output]).toEqual([1, ""]);
  const { error } = JSON.parse(cut.errors);
  expect(error).toMatchObject({ code: "BACKUP_DAMAGED", message: expect.stringContaining(file) });
  writeFileSync(join(directory, "backup.json"), "{}");
  const empty = await to.run("restore", directory, "--yes");
  expect([empty.code, empty.errors]).toEqual([1, expect.stringContaining("backup.json")]);
});

test("a mistake is counted, confirmed and undone within a prefix", async () => {
  const directory = join(scratchDirectory(), "backup");
  const { node, environment, run } = await openNode();
  const set = (key: string[], value: number) => node.kv.command("kv", key, { set: value });
  await set(["acme", "a"], 1);
  await node.fleet.admin.backup(directory);
  for (const tenant of ["acme", "other"]) for (const id of "abc") await set([tenant, id], 2);
  const exact = (...args: string[]) => run("restore", directory, "--exact", ...args);

  const dry = await exact("--prefix", '["acme"]', "--dry-run", "--time", "now");
  expect(dry.output).toMatch(/^kv +1 +1 +1 +0 +2$/m);
  expect(dry.output).toMatch(/^from {2}cluster \S+ \(\w+\) at 2\S+Z\ninto {2}the same cluster$/m);
  expect(dry.output).toContain("would write 1 key and delete 2 keys. Nothing was changed");
  expect((await exact("--prefix", "acme", "--dry-run")).output).toContain("For array keys");
  for (const [option, word, problem] of [
    ["--prefix", "[acme]", "looks like JSON"],
    ["--prefix", "", "empty"],
    ["--time", "2026-11-25 14:30", "no time zone"],
  ] as const) {
    const { code, errors } = await exact(option, word, "--yes");
    expect([code, errors]).toEqual([2, expect.stringContaining(problem)]);
  }
  const twice = await exact("--prefix", '["acme"]', "--prefix=b", "--yes");
  expect([twice.code, twice.errors]).toEqual([2, expect.stringContaining("--prefix takes one")]);
  expect((await exact("--time", "2999-01-01T00:00Z", "--yes")).errors).toContain("in the future");
  expect((await exact("--time", "2 days ago", "--yes")).errors).toContain("NOT_FOUND");
  const copied = await run("restore", directory, "--as", "before", "--yes");
  expect(copied.output).toMatch(/^before +1 +1 /m);
  expect((await run("get", "before", '["acme","a"]')).output).toBe("1\n");

  const [host, port] = environment.RAFT_KV_CONNECT.split(":") as [string, string];
  const server = new Connection({ host, port: Number(port), token: TOKEN, tls: undefined });
  const screen = new Screen(new PassThrough().resume() as unknown as NodeJS.WriteStream);
  const confirm = vi.fn(async (_question: string) => undefined);
  const given = { positionals: [directory], options: { exact: true, prefix: '["acme"]' } };
  await restore.run({ ...given, json: false, server, screen, errors: screen, confirm });
  expect(confirm.mock.calls.join()).toContain(
    'writing 1 key and deleting 2 keys with the prefix ["acme"] in kv?',
  );
  expect(await node.kv.query("kv", ["acme", "a"], "get")).toBe(1);
  expect(await node.kv.query("kv", ["other", "c"], "get")).toBe(2);
});

test("all output about a backup mentions its lost shard", async () => {
  const [earlier, rest] = [scratchDirectory(), scratchDirectory()];
  const { node, run } = await openNode();
  await node.kv.command("kv", "large", { set: LARGE });
  await run("backup", earlier);
  expect((await run("backup", rest, "--lost-from", earlier)).errors).toContain("needs --lost");
  const said = "kv_0 was lost: the backup has 1 key of it as of 2";
  expect((await run("backup", rest, "--lost", "kv_0", "--lost-from", earlier)).output).toContain(
    said,
  );
  expect((await run("backup", "--status", rest)).output).toContain(said);
  expect((await run("restore", rest, "--yes")).output).toContain("lacks kv_0 (the shard was lost");
  expect((await run("backup", scratchDirectory(), "--lost", "kv_0")).output).toContain(
    "none of its keys",
  );
});

test("recover restores service after quorum loss", async () => {
  const { nodes } = await startCluster(3, { admin: { port: 0 } });
  await waitForActiveNodes(nodes, 3);
  await addGroups(nodes, ["alpha"]);
  await waitForPlacement(nodes);
  const [first, second, third] = nodes as [RaftKVNode, RaftKVNode, RaftKVNode];
  await first.fleet.command("alpha", "add");
  const lost = await Promise.all([second, third].map(({ fleet }) => fleet.nodeName()));
  const connect = ["--connect", first.fleet.adminAddress as string];
  const alive = await raftKv(["recover", ...lost, "--yes", ...connect]);
  expect([alive.code, alive.errors]).toEqual([1, expect.stringContaining("is not lost")]);
  await Promise.all([second.close(), third.close()]);
  const names = lost.map((name) => name.replace("node-", ""));
  const unsure = await raftKv(["recover", ...names, ...connect]);
  expect([unsure.code, unsure.errors]).toEqual([1, expect.stringContaining("--yes")]);
  const recovered = await raftKv(["recover", ...names, "--yes", ...connect]);
  expect([recovered.code, recovered.errors]).toEqual([0, ""]);
  expect(recovered.output).toMatch(/^alpha +recovered +\w+ +a majority of its replicas is lost/m);
  expect(recovered.output).toContain("the cluster continues without 2 nodes\n");
  expect(await first.fleet.command("alpha", "add")).toBe(2);
  expect((await raftKv(["recover"])).errors).toContain("NODE... is missing");
});

test("the progress bar is drawn only on a terminal", () => {
  const written: string[] = [];
  const write = (text: string) => written.push(text) > 0;
  const terminal = { isTTY: true, columns: 50, write } as unknown as NodeJS.WriteStream;
  const bar = new ProgressBar(new Screen(terminal), false);
  bar.update(0, "nothing yet");
  bar.update(0.5, "half");
  bar.update(0.5, "half");
  bar.update(1, "a text that is longer than the terminal is wide");
  expect(written).toEqual([
    `\u001b[0J${"·".repeat(30)} nothing yet\n`,
    `\u001b[1A\u001b[0J${"█".repeat(15)}${"·".repeat(15)} half\n`,
    `\u001b[1A\u001b[0J${"█".repeat(30)} a text that is lo…\n`,
  ]);
  written.length = 0;
  new ProgressBar(new Screen(terminal), true).update(0.5, "half");
  const file = { write } as unknown as NodeJS.WriteStream;
  new ProgressBar(new Screen(file), false).update(0.5, "half");
  expect(written).toEqual([]);
});

test.skipIf(process.platform === "win32").each(["SIGINT", "SIGTERM"] as const)(
  "a backup interrupted by %s leaves no files, even if the node hangs",
  async (signal) => {
    const around = scratchDirectory();
    const { environment } = await openNode();
    using next = vi
      .spyOn(ClusterSource.prototype, "next")
      .mockReturnValue(new Promise(() => undefined));
    const running = startRaftKv(["backup", join(around, "backup")], environment);
    await expect.poll(() => next.mock.calls.length).toBe(1);
    expect(readdirSync(around)).toHaveLength(1);
    running.process.kill(signal);
    expect(await running.ended).toMatchObject({ signal, errors: "" });
    expect(readdirSync(around)).toEqual([]);
  },
);
