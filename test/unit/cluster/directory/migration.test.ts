/** Planning the migration of legacy shards. */
import { expect, test } from "vitest";
import { MIGRATION_RETRY_MS, TRANSFERS_AT_ONCE } from "../../../../ts/base/limits.ts";
import { HASH_SPACE, wasShardName } from "../../../../ts/cluster/directory/state.ts";
import type { MigrationWorkflow } from "../../../../ts/cluster/directory/workflow.ts";
import { admit } from "../../../../ts/cluster/planner/admission.ts";
import {
  CONVERSION_RETRY_MS,
  migrations as dueMigrations,
} from "../../../../ts/cluster/planner/migrations.ts";
import { Directory, INELIGIBLE_MS } from "./model.ts";

const HALF = `kv_${HASH_SPACE / 2}`;

function withTwoShards(): Directory {
  const directory = new Directory();
  directory.open("kv");
  const split = directory.send({ type: "split", shard: "kv_0" });
  if (split.ok) directory.finish(split.workflow.id);
  return directory;
}

function isKept(directory: Directory, keyspace = "kv"): boolean {
  return directory.state.keyspaces.get(keyspace)?.settings.isKept === true;
}

test("migration replaces each shard with a native one that can be split and merged", () => {
  const directory = withTwoShards();
  expect(directory.plan()).toEqual([]);
  expect(dueMigrations(directory.state).length > 0).toBe(true);
  const migrations = directory.plan(true) as MigrationWorkflow[];
  expect(
    migrations.map(({ kind, sender, receiver }) => [kind, sender.name, receiver.name]),
  ).toEqual([
    ["convert", "kv_0", "kv_0b"],
    ["convert", HALF, `${HALF}b`],
  ]);
  const [first, second] = migrations as [MigrationWorkflow, MigrationWorkflow];
  while (directory.state.workflows.get(first.id)?.step !== "publish") {
    expect(directory.names("kv")).toEqual(["kv_0", HALF]);
    directory.step(first.id);
  }
  expect(directory.names("kv")).toEqual(["kv_0b", HALF]);
  expect(directory.shards()[0]?.shard).toMatchObject({ start: 0, end: HASH_SPACE / 2 });
  for (const { id } of [first, second]) directory.finish(id);
  expect(directory.names("kv")).toEqual(["kv_0b", `${HALF}b`]);
  expect(wasShardName(directory.state, "kv_0")).toBe(true);
  expect(directory.plan(true)).toEqual([]);
  expect(dueMigrations(directory.state).length > 0).toBe(false);
  expect(directory.nextStartAt()).toBeNull();

  const merge = directory.send({ type: "merge", shard: `${HALF}b` });
  directory.finish(merge.ok ? merge.workflow.id : 0);
  const split = directory.send({ type: "split", shard: "kv_0b" });
  directory.finish(split.ok ? split.workflow.id : 0);
  expect(directory.names("kv")).toEqual(["kv_0b", HALF]);
});

test("migration does not start while the keyspace has a running workflow", () => {
  const directory = new Directory();
  directory.open("kv");
  directory.register("new");
  const split = directory.send({ type: "split", shard: "kv_0" });
  expect(directory.plan(true)).toEqual([]);
  expect([isKept(directory), isKept(directory, "new")]).toEqual([false, false]);
  directory.finish(split.ok ? split.workflow.id : 0);
  expect(directory.plan(true)).toHaveLength(2);
  expect([isKept(directory), isKept(directory, "new")]).toEqual([true, false]);
});

test("a shard whose migration failed is retried later, and can split but not merge meanwhile", () => {
  const directory = withTwoShards();
  for (const { id } of directory.plan(true)) {
    directory.send({ type: "fail", workflow: id, step: "createGroup", reason: "test" });
    directory.finish(id);
  }
  directory.report({ kv_0: 1, [HALF]: 1 });
  directory.now += INELIGIBLE_MS;
  expect(directory.plan(true)).toEqual([]);
  expect(directory.send({ type: "merge", shard: HALF })).toMatchObject({ code: "SHARD_BUSY" });
  directory.report({ kv_0: 101 });
  const [split] = directory.plan(true);
  expect(split).toMatchObject({ kind: "split", sender: { name: "kv_0" }, isForKept: true });
  directory.finish(split!.id);
  directory.now += MIGRATION_RETRY_MS;
  const migrations = directory.plan(true) as MigrationWorkflow[];
  expect(migrations.map(({ sender }) => sender.name)).toEqual(["kv_0", HALF]);
  for (const { id } of migrations) directory.finish(id);
  expect(directory.names("kv")).toEqual(["kv_0b", `kv_${HASH_SPACE / 4}`, `${HALF}b`]);
});

test("the number of concurrent migrations is limited", () => {
  const directory = new Directory();
  const names = Array.from({ length: TRANSFERS_AT_ONCE + 1 }, (_, at) => `k${at}`);
  for (const name of names) directory.open(name);
  const migrations = directory.plan(true);
  expect(migrations).toHaveLength(TRANSFERS_AT_ONCE);
  expect(directory.nextStartAt()).toBeNull();
  directory.finish(migrations[0]!.id);
  expect(directory.plan(true)).toHaveLength(1);
});

/** Starts the conversions that are due while only one keyspace is open, and names their shards. */
function convert(directory: Directory, opened = "kv"): string[] {
  const conditions = directory.conditions({
    coverage: (name) => (name === opened ? "all" : "none"),
  });
  const due = admit(dueMigrations(directory.state), directory.state, conditions).map(
    ({ shard }) => shard.entry.name,
  );
  for (const shard of due) directory.send({ type: "convert", shard });
  return due;
}

test("an opened keyspace converts although unopened ones hold all transfer slots", () => {
  const directory = new Directory();
  for (let at = 0; at < TRANSFERS_AT_ONCE; at++) directory.open(`k${at}`);
  for (const name of ["kv", "unopened"]) directory.open(name);
  expect(directory.plan(true).map(({ keyspace }) => keyspace)).not.toContain("kv");
  expect(convert(directory)).toEqual(["kv_0"]);
  const started = directory.running().slice(TRANSFERS_AT_ONCE);
  expect(started).toMatchObject([{ kind: "convert", keyspace: "kv", isForKept: true }]);
  directory.send({ type: "convert", shard: "kv_0" });
  expect(directory.running()).toHaveLength(TRANSFERS_AT_ONCE + 1);
  directory.finish(started[0]!.id);
  expect(directory.names("kv")).toEqual(["kv_0b"]);
  expect(convert(directory)).toEqual([]);
});

test("a conversion waits for a split of 0.1.0, and only briefly after it was aborted", () => {
  const directory = new Directory();
  directory.open("kv");
  const split = directory.send({ type: "split", shard: "kv_0" });
  expect(convert(directory)).toEqual([]);
  directory.finish(split.ok ? split.workflow.id : 0);
  expect(convert(directory)).toEqual(["kv_0", HALF]);
  const { id } = directory.running()[0]!;
  directory.send({ type: "fail", workflow: id, step: "createGroup", reason: "test" });
  directory.finish(id);
  expect(convert(directory)).toEqual([]);
  directory.now += CONVERSION_RETRY_MS;
  expect(convert(directory)).toEqual(["kv_0"]);
  expect(directory.running()).toHaveLength(2);
});
