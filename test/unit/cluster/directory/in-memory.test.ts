/** In-memory keyspaces: migration to and from disk, and reset after the loss of a shard. */
import { expect, test } from "vitest";
import type { Workflow } from "../../../../ts/cluster/directory/workflow.ts";
import { Directory } from "./model.ts";

const MEMORY = { isKept: true, durability: "memory" } as const;

function open(settings: typeof MEMORY | { readonly isKept: true }): Directory {
  const directory = new Directory();
  directory.register("kv", {}, "token", settings);
  for (const { id } of directory.running()) directory.finish(id);
  return directory;
}

const storageModes = (directory: Directory) =>
  directory.shards().map(({ shard }) => [shard.name, shard.inMemory === true]);

function wasReset(directory: Directory): boolean {
  expect(directory.names("kv")).toEqual([]);
  expect(directory.running().map(({ kind }) => kind)).toEqual(["deregister", "register"]);
  for (const { id } of directory.running()) directory.finish(id);
  expect(storageModes(directory)).toEqual([["kv_0", true]]);
  return directory.state.keyspaces.get("kv")?.number === 1;
}

test("shards migrate between disk and memory, and do not merge until they have", () => {
  const directory = open({ isKept: true });
  const split = directory.send({ type: "split", shard: "kv_0" });
  directory.finish(split.ok ? split.workflow.id : 0);
  const [, half = ""] = directory.names("kv") ?? [];
  for (const durability of ["memory", "buffered"] as const) {
    directory.send({ type: "setKeyspaceOptions", name: "kv", options: { durability } });
    const merge = { type: "merge", shard: directory.names("kv")?.[1] ?? "" } as const;
    expect(directory.send(merge)).toMatchObject({ code: "SHARD_BUSY" });
    const inMemory = durability === "memory";
    const moves = directory.plan();
    expect(moves.map(({ kind }) => kind)).toEqual(["convert", "convert"]);
    for (const { id } of moves) directory.finish(id);
    const end = inMemory ? "b" : "";
    expect(storageModes(directory)).toEqual([
      [`kv_0${end}`, inMemory],
      [`${half}${end}`, inMemory],
    ]);
    expect(directory.plan()).toEqual([]);
  }
  directory.send({ type: "setKeyspaceOptions", name: "kv", options: { durability: "fsync" } });
  expect(directory.plan()).toEqual([]);
});

test("losing an in-memory shard resets its keyspace once, under the same number", () => {
  const directory = open(MEMORY);
  const lost = directory.shards()[0]?.shard.token ?? "";
  directory.send({ type: "renew", name: "kv", token: "another" });
  expect(directory.names("kv")).toEqual(["kv_0"]);
  directory.send({ type: "split", shard: "kv_0" });
  directory.send({ type: "renew", name: "kv", token: lost });
  expect(wasReset(directory)).toBe(true);
  directory.send({ type: "renew", name: "kv", token: lost });
  expect(directory.names("kv")).toEqual(["kv_0"]);
  const other = open({ isKept: true });
  other.send({ type: "renew", name: "kv", token: other.shards()[0]?.shard.token ?? "" });
  expect(other.names("kv")).toEqual(["kv_0"]);
});

/** Runs a migration between memory and disk up to the start of `step`. */
function moving(to: "fsync" | "memory", step: Workflow["step"]) {
  const directory = open(to === "fsync" ? MEMORY : { isKept: true });
  directory.send({ type: "setKeyspaceOptions", name: "kv", options: { durability: to } });
  const [{ id }] = directory.plan() as [Workflow];
  while (directory.state.workflows.get(id)?.step !== step) directory.step(id);
  return { directory, move: directory.state.workflows.get(id) as Workflow & { kind: "convert" } };
}

test("a shard lost during registration is recreated", () => {
  const directory = new Directory();
  directory.register("kv", {}, "token", MEMORY);
  const [made] = directory.running() as [Workflow & { kind: "register" }];
  directory.send({ type: "renew", name: "kv", token: made.receiver.token });
  expect(wasReset(directory)).toBe(true);
});

test("losing the sender after the handoff loses no data", () => {
  const { directory, move } = moving("fsync", "finish");
  directory.send({ type: "renew", name: "kv", token: move.sender.token });
  expect(directory.state.workflows.get(move.id)?.step).toBe("removeGroup");
  directory.finish(move.id);
  expect(storageModes(directory)).toEqual([["kv_0b", false]]);
});

test("losing the receiver during the handoff resets the keyspace", () => {
  const { directory, move } = moving("memory", "handOver");
  directory.send({ type: "renew", name: "kv", token: move.receiver.token });
  expect(wasReset(directory)).toBe(true);
});

test("losing the receiver during the copy loses no data", () => {
  const { directory, move } = moving("memory", "copy");
  directory.send({ type: "renew", name: "kv", token: move.receiver.token });
  expect(directory.state.workflows.get(move.id)?.step).toBe("copy");
  expect(storageModes(directory)).toEqual([["kv_0", false]]);
});
