/** Details of application errors reach the application's logger but are redacted from sysdumps. */
import { expect, it } from "vitest";
import { HOOK_LOG_MESSAGES_MAX } from "../../../ts/config/logging/node-log.ts";
import type { Logger, RaftKVError, ValuePerKey } from "../../../ts/index.ts";
import { counterModule } from "./support/modules.ts";
import { openNode } from "./support/nodes.ts";

function recordingLogger(): { logger: Logger; lines: string[] } {
  const lines: string[] = [];
  const take = (message: string) => void lines.push(message);
  return { logger: { debug: take, info: take, warn: take, error: take }, lines };
}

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
