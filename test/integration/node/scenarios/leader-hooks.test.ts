/**
 * Leader hooks observe commands and queries but cannot affect them. Based on a RaftKV test
 * scenario.
 */
import { afterEach, expect, it } from "vitest";
import type { LeaderHook, RaftKVError } from "../../../../ts/index.ts";
import { setLegacyGroups } from "../support/legacy-groups.ts";
import { counterModule } from "../support/modules.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { breakGroup, sumModule } from "../support/placement.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually } from "../support/waiting.ts";

failOnUnhandledErrors();
afterEach(() => setLegacyGroups(false));

type CounterHook = LeaderHook<number, unknown, "add" | "remove", number, "get", number>;

function recorder() {
  const calls: unknown[][] = [];
  const hook: CounterHook = {
    onCommandCommitted: (...args) => void calls.push(["committed", ...args]),
    onQueryAnswered: (...args) => void calls.push(["answered", ...args]),
  };
  return { calls, hook };
}

it("the hook is called for each committed command and each answered query", async () => {
  const { calls, hook } = recorder();
  const node = await openNode();
  const counters = await node.kv.registerKeyspace("hooked", counterModule, hook, { maxShards: 1 });
  await counters.command("k", "add");
  await counters.command("k", "add");
  await counters.query("k", "get");
  await counters.query("missing", "get");
  await counters.command("k", "remove");
  expect(calls).toEqual([
    ["committed", undefined, 0, "k", "add", 1, 1, 1],
    ["committed", 1, 1, "k", "add", 2, 2, 1],
    ["answered", 2, 1, "k", "get", 2],
    ["committed", 2, 1, "k", "remove", 0, undefined, 0],
  ]);
});

it("an all-keys command calls the hook once per key, without a result", async () => {
  const { calls, hook } = recorder();
  const node = await openNode();
  const counters = await node.kv.registerKeyspace("hooked", counterModule, hook, { maxShards: 1 });
  for (const key of ["a", "b", "c"]) await counters.command(key, "add");
  calls.length = 0;
  await node.kv.commandOnAllKeysInShard("hooked_0", "add");
  const byKey = calls.sort((x, y) => String(x[3]).localeCompare(String(y[3])));
  expect(byKey).toEqual(
    ["a", "b", "c"].map((key) => ["committed", 1, 1, key, "add", undefined, 2, 1]),
  );
});

it("the hook is not called for a failed command", async () => {
  const { calls, hook } = recorder();
  const node = await openNode();
  const throwing = {
    ...counterModule,
    command: () => {
      throw new Error("no");
    },
  };
  const keyspace = await node.kv.registerKeyspace("failing", throwing, hook, { maxShards: 1 });
  await expect(keyspace.command("k", "add")).rejects.toMatchObject({ code: "COMMAND_FAILED" });
  expect(calls).toEqual([]);
});

it("a hook's exception becomes a warning and does not affect the call", async () => {
  const hook: CounterHook = {
    onCommandCommitted: () => {
      throw new Error("committed hook");
    },
    onQueryAnswered: () => {
      throw undefined;
    },
  };
  const node = await openNode();
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const counters = await node.kv.registerKeyspace("bad", counterModule, hook, { maxShards: 1 });
  expect(await counters.command("k", "add")).toBe(1);
  expect(await counters.command("k", "add")).toBe(2);
  expect(await counters.query("k", "get")).toBe(2);
  await node.kv.commandOnAllKeysInShard("bad_0", "add");
  expect(await counters.query("k", "get")).toBe(3);
  expect(warnings.filter(({ message }) => message.includes("committed hook")).length).toBe(3);
  expect(warnings.length).toBe(5);
  for (const warning of warnings) expect(warning.message).toContain("bad");
});

it("an async hook is not awaited, and its rejection becomes a warning", async () => {
  const hook: CounterHook = {
    async onCommandCommitted() {
      await null;
      throw new Error("the mail server is away");
    },
    onQueryAnswered: () => new Promise(() => undefined),
  };
  const node = await openNode();
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const counters = await node.kv.registerKeyspace("mails", counterModule, hook, { maxShards: 1 });
  expect(await counters.command("k", "add")).toBe(1);
  expect(await counters.query("k", "get")).toBe(1);
  await eventually("the warning", () => warnings.length > 0);
  expect(warnings.length).toBe(1);
  expect(warnings[0]?.message).toContain("mails");
  expect(warnings[0]?.message).toContain("the mail server is away");
});

it("commands succeed whatever a hook throws or returns", async () => {
  const unshowable = Object.create(null);
  const fail = () => {
    throw unshowable;
  };
  const method = "then";
  const thenable = (then: unknown) => Object.fromEntries([[method, then]]);
  const returned: (() => unknown)[] = [
    fail,
    () => {
      throw Promise.reject(new Error("thrown as a promise"));
    },
    () => Promise.reject(unshowable),
    () => Object.defineProperty({}, method, { get: fail }),
    () => thenable(fail),
    () => thenable((_: unknown, reject: (reason: unknown) => void) => reject(unshowable)),
    () => thenable(async () => fail()),
    () => {
      const endless = thenable((resolve?: (value: unknown) => void) => resolve?.(endless));
      return endless;
    },
  ];
  let at = 0;
  const hook: CounterHook = { onCommandCommitted: () => returned[at++]?.() };
  const node = await openNode();
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const counters = await node.kv.registerKeyspace("odd", counterModule, hook, { maxShards: 1 });
  for (const [index] of returned.entries()) {
    expect(await counters.command("k", "add")).toBe(index + 1);
  }
  // The last two thenables never reject.
  await eventually("the warnings", () => warnings.length === returned.length - 2);
  for (const warning of warnings) expect(warning.message).toContain("leader hook of keyspace odd");
});

it("the hook is not called again for commands replayed after a restart", async () => {
  const dataDir = scratchDirectory();
  const before = await openNode({ dataDir });
  const first = recorder();
  const policy = { maxShards: 1 };
  const counters = await before.kv.openKeyspace("again", counterModule, first.hook, policy);
  for (let at = 0; at < 20; at++) await counters.command("k", "add");
  expect(first.calls.length).toBe(20);
  await before.close();

  const after = await openNode({ dataDir });
  const second = recorder();
  const reopened = await after.kv.openKeyspace("again", counterModule, second.hook, policy);
  expect(await reopened.query("k", "get")).toBe(20);
  expect(await reopened.command("k", "add")).toBe(21);
  expect(second.calls).toEqual([
    ["answered", 20, 1, "k", "get", 20],
    ["committed", 20, 1, "k", "add", 21, 21, 1],
  ]);
});

it("the hook is not called again when a stopped legacy group replays its log", async () => {
  setLegacyGroups(true);
  const node = await openNode({ dataDir: scratchDirectory() });
  const calls: unknown[][] = [];
  const hook = { onCommandCommitted: (...args: unknown[]) => void calls.push(args) };
  await node.fleet.addConsensusGroup("again", 1, { module: sumModule, hook });
  for (let at = 0; at < 20; at++) await node.fleet.command("again", "add");
  calls.length = 0;
  await breakGroup(node, "again");
  expect(await node.fleet.command("again", "add", { retry: 20, retryInterval: 100 })).toBe(21);
  expect(calls).toEqual([[20, "add", 21, 21]]);
});
