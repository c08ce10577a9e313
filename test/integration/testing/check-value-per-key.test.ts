/** The module check: the problems it reports, and the code it accepts. */
import { randomUUID } from "node:crypto";
import { describe, expect, it } from "vitest";
import { defineModel, RaftKVError, type ValuePerKey } from "../../../ts/index.ts";
import {
  assertValuePerKey,
  checkValuePerKey,
  type ModuleExamples,
  type ModuleProblem,
} from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";

type Outcome = readonly [unknown, number, unknown, number];
type Command = (previous: unknown, key: unknown, arg: unknown, random: () => number) => unknown;

/** Builds a module from a command function and an optional query function. */
function moduleOf(command: Command, query: (value: unknown) => unknown = (v) => [v, 1]) {
  const module: ValuePerKey = {
    command: (previous, _size, key, arg, context) =>
      command(previous, key, arg, context.random) as Outcome,
    query: (value) => query(value) as [unknown, number],
  };
  return module;
}

function problemsOf(
  module: ValuePerKey,
  examples: Partial<ModuleExamples> = {},
): readonly ModuleProblem[] {
  return checkValuePerKey(module, { commands: [1, 2], queries: [0], ...examples }).problems;
}

/** Asserts that a problem of this kind was found, and that the messages contain these strings. */
function expectProblem(
  problems: readonly ModuleProblem[],
  kind: ModuleProblem["kind"],
  ...fragments: string[]
): void {
  expect(problems.map((problem) => problem.kind)).toContain(kind);
  const text = problems.map(({ message }) => message).join("\n");
  for (const part of fragments) expect(text).toContain(part);
}

describe("clocks and randomness", () => {
  const asks: readonly (readonly [string, Command])[] = [
    ["draws", () => [0, 1, Math.random(), 1]],
    ["reads the clock", () => [0, 1, Date.now(), 1]],
    ["reads the day", () => [new Date().getUTCDate(), 1, 1, 1]],
    ["reads the text of the clock", () => [Date(), 1, 1, 1]],
    ["measures", () => [performance.now(), 1, 1, 1]],
    ["makes names", () => [0, 1, crypto.randomUUID(), 1]],
    ["reads the fine clock", () => [process.hrtime.bigint(), 1, 1, 1]],
    ["has a size by chance", () => [0, 1, 1, Math.random()]],
    [
      "fails by chance",
      (_previous, _key, arg) => {
        if (arg === 1) return [0, 1, 1, 1];
        throw new Error(`by chance ${Math.random()}`);
      },
    ],
  ];
  it.each(asks)("are allowed: %s", (_name, command) => {
    expect(problemsOf(moduleOf(command, () => [Math.random(), Math.random()]))).toEqual([]);
  });

  it("lists the observed sources when a module uses another", () => {
    const problems = problemsOf(moduleOf(() => [randomUUID(), 1, 1, 1]));
    expectProblem(problems, "impure", "Math.random", "global crypto", "node:crypto");
  });

  it("restores the instrumented globals", () => {
    const before = [Date, Math.random, performance.now, process.hrtime, crypto.randomUUID];
    problemsOf(
      moduleOf(() => {
        throw new Error("always");
      }),
    );
    const after = [Date, Math.random, performance.now, process.hrtime, crypto.randomUUID];
    expect(after).toEqual(before);
    expect(Object.hasOwn(crypto, "randomUUID")).toBe(false);
  });
});

describe("state outside the value", () => {
  it("is found in commands and queries", () => {
    let calls = 0;
    const counting = moduleOf(() => [0, 1, ++calls, 1]);
    expectProblem(problemsOf(counting), "impure", "command", "nextValue", 'key "a"');
    const asked = moduleOf(
      () => [0, 1, 1, 1],
      () => [++calls, 1],
    );
    expectProblem(problemsOf(asked), "impure", "query", "ret");
  });

  it("is found even if the module constructs a Date from a fixed time", () => {
    let calls = 0;
    const dated = moduleOf(() => [new Date(7).getTime(), 1, ++calls, 1]);
    expectProblem(problemsOf(dated), "impure", "nextValue");
  });
});

it("rolls back a command that throws after mutating its value", () => {
  const module = moduleOf((previous = [], _key, arg) => {
    const list = previous as unknown[];
    list.push(arg);
    if (arg === "fail") throw new Error("too late");
    return [list.length, 1, list, 1];
  });
  const seen: unknown[] = [];
  const hook: ModuleExamples["hook"] = {
    onCommandCommitted: (_before, _size, _key, _arg, length) => seen.push(length),
  };
  const { problems, refusals } = checkValuePerKey(module, { commands: [1, "fail", 2], hook });
  expect([problems, refusals.length, seen]).toEqual([[], 1, [1, 2]]);
});

it("allows alarms only in a module with an alarm function", () => {
  const module: ValuePerKey = {
    command(_previous, _size, _key, _arg, context) {
      context.alarms = { ring: context.now + 1 };
      return ["ok", 1, 1, 1];
    },
    query: (value) => [value, 1],
  };
  expectProblem(problemsOf(module), "malformed", "no function alarm");
  const data = { ...module, alarm: 5 } as unknown as ValuePerKey;
  expectProblem(problemsOf(data), "malformed", "no function alarm");
  expect(problemsOf({ ...module, alarm: () => [null, 1, undefined, 0] })).toEqual([]);
});

describe("an alarm function", () => {
  /** A module whose commands each set an alarm, handled by `alarm`. */
  const remindingBy = (alarm: NonNullable<ValuePerKey["alarm"]>, later = 1): ValuePerKey => ({
    command(previous, _size, _key, arg, context) {
      context.alarms = { ...context.alarms, [`ring ${arg}`]: context.now + later };
      return ["ok", 1, previous ?? 0, 1];
    },
    query: (value) => [value, 1],
    alarm,
  });

  it("is called once for each alarm, at its time, after the commands before it", () => {
    const fired: unknown[] = [];
    const hook: ModuleExamples["hook"] = {
      onAlarm: (before, _size, _key, name, after) => fired.push([before, name, after]),
    };
    const times: number[] = [];
    const counting = remindingBy((value, size, _key, _name, context) => {
      times.push(context.now);
      return [null, 1, (value as number) + 1, size];
    }, 86_400_000);
    expect(problemsOf(counting, { hook, queries: [] })).toEqual([]);
    expect(fired).toEqual([
      [0, "ring 1", 1],
      [1, "ring 2", 2],
    ]);
    // Each ran twice, the second one a command later.
    expect(times.map((time) => time - (times[0] as number))).toEqual([0, 0, 1_000, 1_000]);
  });

  it("is impure if two runs set different alarms", () => {
    let calls = 0;
    const drifting = remindingBy((value, size, _key, name, context) => {
      if (name !== "again") context.alarms = { again: context.now + ++calls };
      return [null, 1, value, size];
    });
    expectProblem(problemsOf(drifting), "impure", "context.alarms");
  });

  it("is checked like a command", () => {
    let calls = 0;
    const impure = remindingBy((_value, size) => [null, 1, ++calls, size]);
    expectProblem(problemsOf(impure), "impure", 'the alarm on key "a"', "nextValue");
    const odd = remindingBy(() => [null, 1] as never);
    expectProblem(problemsOf(odd), "malformed", "[ret, load, nextValue, nextSize]");
    const refusing = remindingBy(() => {
      throw new Error("not now");
    });
    const { problems, refusals } = checkValuePerKey(refusing, { commands: [1] });
    expect(problems).toEqual([]);
    expect(refusals).toMatchObject([{ where: "command", argument: "ring 1" }]);
  });
});

describe("forbidden mutations", () => {
  it("the value, by a query", () => {
    const module = moduleOf(
      (_previous, _key, arg) => [0, 1, [arg], 1],
      (value) => [(value as unknown[]).push(0), 1],
    );
    const problems = problemsOf(module);
    expectProblem(problems, "changed", "query", "changed the value");
    expect(problems.map(({ kind }) => kind)).toEqual(["changed"]);
  });

  it("a key that is an array", () => {
    const module = moduleOf((_previous, key) => [0, 1, (key as unknown[]).push("more"), 1]);
    expectProblem(problemsOf(module, { keys: [["a"]] }), "changed", "changed its key");
  });

  it("the previous value, if inPlace is reported", () => {
    const module = moduleOf((previous = [], _key, arg) => {
      (previous as unknown[]).push(arg);
      return [0, 1, previous, 1];
    });
    expect(problemsOf(module)).toEqual([]);
    expectProblem(problemsOf(module, { inPlace: "reported" }), "changed", "in place");
  });

  it("a value that the command declares unchanged", () => {
    const saying = (isUnchanged: (arg: unknown) => boolean): ValuePerKey => ({
      command(list = [], _size, _key, arg, context) {
        if (arg !== 0) (list as unknown[]).push(arg);
        context.unchanged = isUnchanged(arg);
        return [0, 1, list, 1];
      },
      query: (list) => [list, 1],
    });
    const examples = { commands: [1, 0, 2] };
    const [right, wrong] = [saying((arg) => arg === 0), saying(() => true)];
    expect(problemsOf(right, examples)).toEqual([]);
    expectProblem(problemsOf(wrong, examples), "changed", "context.unchanged");
  });
});

describe("unclonable data", () => {
  class Account {
    readonly owner = "me";
    balance = 0;
  }
  const unclonable: readonly (readonly [string, unknown, string])[] = [
    ["a function", () => 0, "nextValue is a function"],
    ["a part that is a function", { done: [{ call: () => 0 }] }, "nextValue.done[0].call is"],
    [
      "a function far inside",
      Array.from({ length: 99 }, (_, at) => (at < 98 ? 0 : () => 0)),
      "[98]",
    ],
    ["an instance of a class", { account: new Account() }, "nextValue.account is an Account"],
    ["a promise", Promise.resolve(1), "nextValue is a Promise"],
    ["a part that is a promise", new Map([["a", Promise.resolve(1)]]), "<value 0> is a Promise"],
  ];
  it.each(unclonable)("as a value: %s", (_name, value, expected) => {
    expectProblem(problemsOf(moduleOf(() => [0, 1, value, 1])), "unclonable", expected);
  });
  it.each(unclonable)("as a result: %s", (_name, value, expected) => {
    const problems = problemsOf(moduleOf(() => [value, 1, 1, 1]));
    expectProblem(problems, "unclonable", expected.replace("nextValue", "ret"));
    const asked = problemsOf(
      moduleOf(
        () => [0, 1, 1, 1],
        () => [value, 1],
      ),
    );
    expectProblem(asked, "unclonable", expected.replace("nextValue", "ret"));
  });
  it("as an argument", () => {
    const pure = moduleOf(() => [0, 1, 1, 1]);
    const problems = problemsOf(pure, { commands: [() => 0, { who: new Account() }] });
    expectProblem(problems, "unclonable", "the argument is", "the argument.who is an Account");
    expect(problems.every(({ where }) => where === "example")).toBe(true);
  });
});

describe("malformed results", () => {
  const malformed: readonly (readonly [string, unknown, string])[] = [
    ["a promise", Promise.resolve([0, 1, 1, 1]), "must return [ret, load, nextValue, nextSize]"],
    ["no tuple", 7, "must return"],
    ["a short tuple", [0, 1], "must return"],
    ["a negative size", [0, 1, 1, -1], "nextSize must be a finite number"],
    ["a size that is no number", [0, 1, 1, Number.NaN], "nextSize"],
    ["an endless load", [0, Number.POSITIVE_INFINITY, 1, 1], "load must be"],
    ["a load that is a text", [0, "1", 1, 1], "load"],
  ];
  it.each(malformed)("%s", (_name, outcome, expected) => {
    expectProblem(problemsOf(moduleOf(() => outcome)), "malformed", expected);
  });
  it.each([[7], [[1]], [[1, -1]], [Promise.resolve([1, 1])]])("from a query: %s", (outcome) => {
    const problems = problemsOf(
      moduleOf(
        () => [0, 1, 1, 1],
        () => outcome,
      ),
    );
    expectProblem(problems, "malformed", "query of keyspace");
  });
});

describe("a leader hook", () => {
  const pure = moduleOf((previous = [], _key, arg) => [0, 1, [...(previous as []), arg], 1]);
  it("that throws, is asynchronous or changes the value", () => {
    const fails = () => {
      throw new Error("no mail server");
    };
    const of = (hook: ModuleExamples["hook"]) => problemsOf(pure, { hook });
    expectProblem(of({ onCommandCommitted: fails }), "hook", "threw: no mail server");
    expectProblem(of({ onQueryAnswered: fails }), "hook", "threw: no mail server");
    const later = async () => fails();
    expectProblem(of({ onCommandCommitted: later }), "hook", "returned a promise");
    const changes = (...given: unknown[]) => void (given[5] as unknown[]).push(0);
    expectProblem(of({ onCommandCommitted: changes }), "hook", "changed the value");
  });
  it("receives the same arguments as on a shard", () => {
    const hookCalls: unknown[] = [];
    const hook: ModuleExamples["hook"] = {
      onCommandCommitted: (...given) => hookCalls.push(structuredClone(given)),
      onQueryAnswered: (...given) => hookCalls.push(structuredClone(given)),
    };
    expect(problemsOf(pure, { hook, commands: ["x", "y"], queries: ["?"] })).toEqual([]);
    expect(hookCalls).toEqual([
      [undefined, 0, "a", "x", 0, ["x"], 1],
      [["x"], 1, "a", "?", ["x"]],
      [["x"], 1, "a", "y", 0, ["x", "y"], 1],
      [["x", "y"], 1, "a", "?", ["x", "y"]],
    ]);
  });
});

describe("a correct module", () => {
  /** Mutates in place, uses the context's time and randomness, and rejects some commands. */
  const sound: ValuePerKey<Map<number, number>, string, number, number, "sum", number> = {
    command(scores = new Map(), _size, _key, arg, { now, random }) {
      if (arg > 0.9) throw new Error("too much");
      if (arg < 0.1) return [0, 1, undefined, 0];
      scores.set(now, random());
      return [new Date(now).getTime(), random(), scores, scores.size];
    },
    query: (scores, size, _key, _sum, { now, random }) => [now + size + random(), scores.size],
  };

  it("passes with generated and listed examples, and has its refusals reported", () => {
    const made = checkValuePerKey(sound, {
      commands: (random) => random(),
      queries: () => "sum",
      keys: ["a", "b"],
      count: 300,
    });
    expect(made.problems).toEqual([]);
    expect(made.ok).toBe(true);
    expect(made.commands).toBe(600);
    expect(made.queries).toBeGreaterThan(100);
    expect(made.refusals.length).toBeGreaterThan(10);
    expect(made.refusals[0]).toMatchObject({ where: "command", key: "a" });
    expect(made.refusals[0]?.message).toContain("too much");
    expect(String(made)).toBe(`No problems found in 600 commands and ${made.queries} queries.`);
    const listed = assertValuePerKey(sound, { commands: new Set([0.5, 0.6]), queries: ["sum"] });
    expect([listed.commands, listed.queries]).toEqual([2, 2]);
  });

  it("is reported as inconclusive if it rejects every command", () => {
    const report = checkValuePerKey(sound, { commands: () => 1, count: 150 });
    expect(report.ok).toBe(false);
    expect(String(report)).toMatch(/^The check is inconclusive: .*150 commands.*too much/);
  });

  it.each<[string, Partial<ModuleExamples>, string, RegExp]>([
    ["no commands", { commands: [] }, "inconclusive", /empty/],
    ["no keys", { keys: [] }, "inconclusive", /empty/],
    ["no value to query", { commands: ["release"] }, "inconclusive", /left a value/],
    ["only failing queries", { queries: ["price"] }, "inconclusive", /all 1 query.*no price/],
    ["an unknown command", { commands: [{ hold: "ada" }, "sell"] }, "unknown", /named "sell"/],
    ["an unknown query", { commands: ["release"], queries: ["owner"] }, "unknown", /"owner"/],
    ["a call without a name", { commands: [{ hold: "ada" }, 5] }, "unknown", /not 5/],
  ])("fails with %s", (_, changes, kind, message) => {
    const Seat = defineModel({
      initial: () => ({ holder: "" }),
      commands: {
        hold: (seat, holder: string) => void Object.assign(seat, { holder }),
        release: (_seat, _: undefined, context) => context.delete(),
      },
      queries: {
        holder: (seat) => seat.holder,
        price() {
          throw new Error("no price");
        },
      },
    }) as ValuePerKey;
    const examples = { commands: [{ hold: "ada" }], queries: ["holder"] };
    expect(checkValuePerKey(Seat, examples).ok).toBe(true);
    expect(problemsOf(Seat, { ...examples, ...changes })).toMatchObject([{ kind }]);
    expect(() => assertValuePerKey(Seat, { ...examples, ...changes })).toThrow(message);
  });

  it("gets the same examples from the same seed", () => {
    const drawn = (seed: number) => {
      const all: unknown[] = [];
      const module = moduleOf((_previous, _key, arg, random) => {
        all.push(arg, random());
        return [0, 1, 1, 1];
      });
      checkValuePerKey(module, { commands: (random) => random(), count: 5, seed });
      return all;
    };
    expect(drawn(7)).toEqual(drawn(7));
    expect(drawn(7)).not.toEqual(drawn(8));
    expect(drawn(7)).toHaveLength(20);
  });
});

describe("the report", () => {
  it("deduplicates problems and caps them at 100", () => {
    const bad = moduleOf((_previous, _key, arg) => [0, 1, arg, -1]);
    expect(problemsOf(bad, { commands: Array(50).fill(1) })).toHaveLength(1);
    const keys = Array.from({ length: 150 }, (_, at) => at);
    expect(problemsOf(bad, { keys })).toHaveLength(100);
  });

  it("is the message of the error that assertValuePerKey throws", async () => {
    let calls = 0;
    const bad = moduleOf(() => [++calls, 1, 1, 1]);
    let thrown: unknown;
    try {
      assertValuePerKey(bad, { commands: [{ add: 1 }] });
    } catch (error) {
      thrown = error;
    }
    expect(thrown).toBeInstanceOf(RaftKVError);
    expect(thrown).toMatchObject({ code: "INVALID_MODULE" });
    const { message } = thrown as RaftKVError;
    expect(message).toContain("1 problem found in 1 command and 0 queries:\n- command, ");
    expect(message).toContain("keep all state in its value. (argument: { add: 1 })");
  });

  it("is not produced for invalid input", async () => {
    const pure = moduleOf(() => [0, 1, 1, 1]);
    const check = (module: unknown, examples: unknown) => () =>
      checkValuePerKey(module as ValuePerKey, examples as ModuleExamples);
    const commands = [1];
    await expectCode(async () => check({}, { commands })(), "INVALID_MODULE");
    await expectCode(async () => check(pure, { commands, hook: 7 })(), "INVALID_MODULE");
    for (const wrong of [
      undefined,
      7,
      {},
      { commands: "text" },
      { commands, queries: 7 },
      { commands, count: 0 },
      { commands: () => 1, count: 1.5 },
      { commands, seed: -1 },
      { commands, inPlace: true },
      { commands: Array(10_001).fill(0) },
    ]) {
      await expectCode(async () => check(pure, wrong)(), "INVALID_ARGUMENT");
    }
    await expectCode(async () => check(pure, { commands, keys: [Number.NaN] })(), "INVALID_KEY");
    await expectCode(async () => check(pure, { commands, keys: [{}] })(), "INVALID_KEY");
  });
});

it("expires values like a shard, after firing earlier alarms", () => {
  const seen = new Set<unknown>();
  const lives = new Set<number>();
  const module: ValuePerKey = {
    command(previous, _size, _key, _argument, context) {
      seen.add(previous);
      seen.add(context.now < (context.endsAt ?? Number.POSITIVE_INFINITY));
      if (previous !== undefined) return [0, 1, previous, 1];
      lives.add(context.now);
      context.endsAt = context.now + 500;
      context.alarms = { before: context.now + 100, behind: context.now + 500 };
      return [0, 1, "value", 1];
    },
    query: (_value, _size, _key, _argument, { now, endsAt = 0 }) => [!seen.add(now < endsAt), 1],
    alarm: (value, _size, _key, name) => [!seen.add(name), 1, value, 1],
  };
  const onValueExpired = (value: unknown) => expect.fail(`${value} ended`);
  expectProblem(
    problemsOf(module, { commands: Array(30).fill(0), keys: [1, 2], hook: { onValueExpired } }),
    "hook",
    "value ended",
  );
  expect(seen).toEqual(new Set([undefined, "value", true, "before"]));
  expect(lives.size).toBe(4);
});

it("allows an untilDone hook to return promises for changes", () => {
  const module = moduleOf(() => [0, 1, 1, 1]);
  const hook = { untilDone: true, onCommandCommitted: async () => {} };
  expect(problemsOf(module, { hook })).toEqual([]);
  expectProblem(problemsOf(module, { hook: { ...hook, onQueryAnswered: async () => {} } }), "hook");
});
