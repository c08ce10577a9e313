/**
 * A failed command re-executes the earlier ones in its batch. Expiry and alarms still come first.
 */
import { expect, it } from "vitest";
import type { CommandContext, ValuePerKey } from "../../../../ts/index.ts";
import { ReplicaContext } from "../../../../ts/replica/machine/context.ts";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import { Call } from "../../../../ts/shard/commands/calls.ts";
import { Executor, type ExecutorContext } from "../../../../ts/shard/leader/write/executor.ts";
import { CommandRunner } from "../../../../ts/shard/module/command.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

type Step = "hurry" | "look" | "fail";

/** Records its commands. On its second run, "hurry" makes an expiry or alarm due. */
function notes(hurry: (context: CommandContext) => void) {
  let runs = 0;
  const module: ValuePerKey<string[], string, Step, string, null, string> = {
    command(list = [], _size, _key, step, context) {
      list.push(step);
      if (step === "fail") throw new Error("this command fails");
      if (step === "hurry" && ++runs > 1) hurry(context);
      return [list.join(), 1, list, 1];
    },
    query: (list) => [list.join(), 1],
    alarm: (list) => ["", 1, [...list, "alarm"], 1],
  };
  return module;
}

async function outcomes(hurry: (context: CommandContext) => void): Promise<string[]> {
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("notes", notes(hurry), null, { maxShards: 1 });
  // A batch's first command gets a savepoint, and so never runs again.
  const steps: Step[] = ["look", "hurry", "look", "fail", "look"];
  const calls = steps.map((step) => keyspace.command("a", step).catch(({ code }) => code));
  return (await Promise.all(calls)).slice(1);
}

it("an expiry that falls due during re-execution precedes the remaining commands", async () => {
  const found = await outcomes((context) => {
    context.endsAt = context.now;
  });
  expect(found).toEqual(["look,hurry", "look", "COMMAND_FAILED", "look,look"]);
});

it("an alarm that falls due during re-execution precedes the remaining commands", async () => {
  const found = await outcomes((context) => {
    context.alarms = { now: context.now };
  });
  const fired = "look,hurry,alarm";
  expect(found).toEqual(["look,hurry", `${fired},look`, "COMMAND_FAILED", `${fired},look,look`]);
});

it("commands deferred by an expiry during re-execution are rolled back", () => {
  const END = 1_700_000_000_000;
  const module: ValuePerKey<number[], string, number, null, null, null> = {
    command(list = [], _size, _key, step, context) {
      if (list.push(step) === 3) throw new Error("this command fails");
      context.endsAt = step === 0 ? END : undefined;
      return [null, 1, list, list.length];
    },
    query: () => [null, 1],
  };
  const shard = {
    group: 1,
    gate: null,
    owns: () => true,
    has: () => true,
    answer: () => undefined,
  };
  const key = new CachedKey(shard, "a", "a", 0, 0, 0);
  key.markDeleted();
  const refresh = () => {
    if (!key.isFresh) key.rebuild();
    return key;
  };
  const [runner, time] = [new CommandRunner("lists", module), new ReplicaContext(() => undefined)];
  runner.isNative = true;
  const context = {
    runner,
    alarmRunner: runner,
    time,
    refresh,
    observer: () => null,
    expiry: () => null,
    checks: { termsOf: () => null },
  };
  const running = new Executor(context as unknown as ExecutorContext);
  for (const [step, now] of [END - 1, END - 1, END].entries()) {
    time.begin(now);
    running.run(refresh(), Call.local(step, key, 0, step));
  }
  expect([key.count, key.waiting.length, key.endsAfter]).toEqual([1, 2, END]);
  expect([refresh().value, key.size]).toEqual([[0], 1]);
});

it("a reported failure is based on the value from the final re-execution", async () => {
  const { kv } = await openNode();
  let lots = 0;
  const draws: ValuePerKey<{ lot: number }, number, "draw" | "fail", number, null, number> = {
    command(drawn = { lot: 0 }, _size, _key, what) {
      if (what === "fail") throw new Error(`lot ${drawn.lot} was drawn`);
      drawn.lot = ++lots;
      return [drawn.lot, 1, drawn, 1];
    },
    query: ({ lot }) => [lot, 1],
  };
  const keyspace = await kv.openKeyspace("draws", draws, null, { maxShards: 1 });
  await keyspace.command(0, "draw");
  const [, lot, failure] = await Promise.all([
    keyspace.command(0, "draw"),
    keyspace.command(0, "draw"),
    keyspace.command(0, "fail").catch(({ message }) => message),
  ]);
  expect(failure).toContain(`lot ${lot} was drawn`);
});
