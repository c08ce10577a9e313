/** Application data reaches callers and the logger, but no trace, system dump or dashboard event. */
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { inspect } from "node:util";
import { expect, it, onTestFinished } from "vitest";
import { ERROR_CODES, RaftKVError } from "../../../ts/base/errors.ts";
import { HOOK_LOG_MESSAGES_MAX } from "../../../ts/config/logging/node-log.ts";
import type { Logger, RaftKVNode, ValuePerKey } from "../../../ts/index.ts";
import { followEvents } from "../../../ts/node/wiring/dashboard-events.ts";
import { coreOf } from "./support/internals.ts";
import { counterModule } from "./support/modules.ts";
import { openNode } from "./support/nodes.ts";

function recordingLogger(): { logger: Logger; lines: string[] } {
  const lines: string[] = [];
  const take = (message: string) => void lines.push(message);
  return { logger: { debug: take, info: take, warn: take, error: take }, lines };
}

const MARKER = "s3cret";

/** Records what a node emits for others to see. The result resolves to all of it, as text. */
function recordDiagnostics({ kv, fleet }: RaftKVNode): () => Promise<string> {
  const emitted: unknown[] = [];
  const take = (message: unknown) => void emitted.push(message);
  const spans = ["command", "query"].map((name) => `tracing:raft-kv:${name}:asyncEnd`);
  for (const name of [...spans, "raft-kv:warning"]) {
    subscribe(name, take);
    onTestFinished(() => void unsubscribe(name, take));
  }
  onTestFinished(followEvents(kv.events, () => undefined, take));
  const all = { depth: null, showHidden: true, maxArrayLength: null, maxStringLength: null };
  return async () => inspect([emitted, await fleet.admin.sysdump()], all);
}

it("failed calls name their data to the caller, and to nobody else", async () => {
  const node = await openNode();
  const { kv } = node;
  const diagnostics = recordDiagnostics(node);
  const fail = (): never => {
    throw Object.assign(new Error(MARKER, { cause: MARKER }), { card: MARKER });
  };
  const module: ValuePerKey = {
    command: (_value, _size, _key, next) => (next === MARKER ? fail() : [null, 1, next, 1]),
    query: fail,
  };
  const indexes = { mail: { fields: ["mail"], unique: true } };
  const users = await kv.openKeyspace("users", module, { indexes });
  const [first, second] = [`${MARKER}-1`, `${MARKER}-2`];
  const taken = { mail: MARKER, name: MARKER };
  await users.command(first, taken, { id: MARKER });
  await users.command(second, { name: MARKER });
  const calls: [code: string | undefined, call: () => Promise<unknown>][] = [
    ["UNIQUE_VIOLATION", () => users.command(second, taken)],
    ["UNIQUE_VIOLATION", () => kv.atomic().command(users, second, taken).commit({ id: MARKER })],
    ["UNIQUE_VIOLATION", () => kv.transaction((tx) => tx.command(users, second, taken))],
    ["UNIQUE_VIOLATION", () => kv.createIndex("users", "name", { fields: ["name"], unique: true })],
    ["INVALID_TERM", () => users.command(second, { mail: { MARKER } })],
    ["COMMAND_FAILED", () => users.command(first, MARKER)],
    ["COMMAND_FAILED", () => users.commandOnAllKeys(MARKER)],
    ["QUERY_FAILED", () => users.query(first, MARKER)],
    ["QUERY_FAILED", () => kv.snapshot([users], (view) => view.query(users, first, MARKER))],
    ["DATA_CLONE", () => users.command(first, { [MARKER]: fail })],
    [undefined, () => kv.transaction(fail)],
  ];
  for (const [code, call] of calls) {
    const error = await call().catch((thrown: unknown) => thrown);
    expect([Object(error).code, inspect(error)]).toEqual([code, expect.stringContaining(MARKER)]);
  }
  const text = await diagnostics();
  expect(text).toContain("UNIQUE_VIOLATION (users, index mail)");
  expect(text).not.toContain(MARKER);
});

it("no error of any code leaks through a span, a warning or a logger that throws", async () => {
  const logged: string[] = [];
  const warn = (message: string) => {
    logged.push(message);
    throw new Error(`cannot log ${message}`);
  };
  const node = await openNode({ logger: { ...recordingLogger().logger, warn } });
  const diagnostics = recordDiagnostics(node);
  const core = coreOf(node);
  const counters = await node.kv.openKeyspace("counters", counterModule);
  const heard: string[] = [];
  node.kv.events.on("warning", ({ message }) => heard.push(message));
  for (const code of ERROR_CODES) {
    const error = Object.assign(new RaftKVError(code, MARKER), { duplicates: [[MARKER]] });
    await expect(node.kv.snapshot([counters], () => Promise.reject(error))).rejects.toBe(error);
    core.emitWarning(error);
    core.warn("a chore failed", error);
    // The dump has only the latest messages.
    expect(JSON.stringify(core.nodeLog.recent.lines)).not.toContain(MARKER);
  }
  core.warn("a chore failed", new TypeError(MARKER));
  for (const messages of [logged, heard])
    expect(messages.filter((it) => it.includes(MARKER))).toHaveLength(2 * ERROR_CODES.length + 1);
  const text = await diagnostics();
  expect(text).toContain("a chore failed: UPGRADE_REQUIRED");
  expect(text).not.toContain(MARKER);
});

it("hook errors are logged with a rate limit, and a sysdump omits their messages", async () => {
  const { logger, lines } = recordingLogger();
  const node = await openNode({ logger });
  const warnings: RaftKVError[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  const hook = {
    onCommandCommitted: (...args: unknown[]) => {
      throw new Error(`no mail about ${args[2]}`);
    },
  };
  const counters = await node.kv.registerKeyspace("mails", counterModule, hook, { maxShards: 1 });
  for (let at = 0; at < 3 * HOOK_LOG_MESSAGES_MAX; at++) await counters.command("a lamp", "add");
  const about = lines.filter((line) => line.includes("the leader hook of keyspace mails failed"));
  expect(about).toHaveLength(HOOK_LOG_MESSAGES_MAX);
  for (const line of about) expect(line).toContain("no mail about a lamp");
  expect(about.at(-1)).toContain('further="suppressed for up to 10 s"');
  expect(warnings).toHaveLength(3 * HOOK_LOG_MESSAGES_MAX);
  const dump = JSON.stringify(await node.fleet.admin.sysdump());
  expect(dump).toContain("the leader hook of keyspace mails failed");
  expect(dump).not.toMatch(/no mail|a lamp/);
});

it("an error in a consensus group's hook is logged", async () => {
  const { logger, lines } = recordingLogger();
  const { fleet } = await openNode({ logger });
  const module = { init: () => 0, command: (): [number, number] => [0, 0], query: () => 0 };
  const hook = {
    onCommandCommitted: () => {
      throw new Error("the mail server is away");
    },
  };
  await fleet.addConsensusGroup("constructor", 1, { module, hook });
  await fleet.command("constructor", 1);
  const text = "the hook of consensus group constructor failed: the mail server is away";
  expect(lines).toContain(text);
});

it.each(["an alarm", "a command on all keys"])(
  "an exception in %s is reported as COMMAND_FAILED and redacted from a sysdump",
  async (what) => {
    const { logger, lines } = recordingLogger();
    const { kv, fleet } = await openNode({ logger });
    const warned = new Promise((resolve) => kv.events.once("warning", resolve));
    const thrown = new Error("no such card");
    const fail = () => {
      throw thrown;
    };
    const orders: ValuePerKey = {
      command(before, _size, _key, _arg, context) {
        if (what === "an alarm") context.alarms = { pay: context.now };
        return before === undefined ? [null, 1, 1, 1] : fail();
      },
      query: fail,
      alarm: fail,
    };
    const keyspace = await kv.openKeyspace("orders", orders, null, { maxShards: 1 });
    for (let at = 0; at < 3 * HOOK_LOG_MESSAGES_MAX; at++) {
      await keyspace.command(`a lamp ${at}`, null);
      if (what !== "an alarm")
        await expect(keyspace.commandOnAllKeys(null)).rejects.toMatchObject({ failed: at + 1 });
    }
    await expect.poll(() => lines.join()).toContain('further="suppressed');
    expect(await warned).toMatchObject({ code: "COMMAND_FAILED", action: "fix", cause: thrown });
    expect(lines.join()).toMatch(/a lamp.*no such card/);
    const dump = JSON.stringify(await fleet.admin.sysdump());
    expect(dump).toContain("COMMAND_FAILED (orders)");
    expect(dump).not.toMatch(/no such card|a lamp/);
  },
);

it("a sysdump omits the name of a failed schedule", async () => {
  const { logger, lines } = recordingLogger();
  const { kv, fleet } = await openNode({ logger });
  const jobs = await kv.openSchedules("jobs");
  await jobs.run("bill a lamp", { every: 1_000 }, () => Promise.reject(new Error("no")));
  await expect.poll(() => lines.join()).toContain("bill a lamp");
  const dump = JSON.stringify(await fleet.admin.sysdump());
  expect(dump).toContain("the work of a schedule failed");
  expect(dump).not.toContain("a lamp");
});
