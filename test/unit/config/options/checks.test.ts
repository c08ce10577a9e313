import { describe, expect, test } from "vitest";
import type { ErrorCode } from "../../../../ts/base/errors.ts";
import { ZONE_NAME_LENGTH_MAX } from "../../../../ts/base/limits.ts";
import {
  checkDataModule,
  checkGroupName,
  checkKeyspaceName,
  checkModule,
  checkZone,
  KEYSPACE_NAME_LENGTH_MAX,
} from "../../../../ts/config/options/checks.ts";

function refused(code: ErrorCode, message: RegExp) {
  return expect.objectContaining({ code, message: expect.stringMatching(message) });
}

describe("names", () => {
  test("accepts valid keyspace names", () => {
    for (const name of [
      "kv",
      "A.b-c_9",
      "x".repeat(KEYSPACE_NAME_LENGTH_MAX),
      "RaftKV",
      "raftkv.",
    ]) {
      expect(() => checkKeyspaceName(name)).not.toThrow();
    }
  });

  test.each<[unknown, RegExp]>([
    [undefined, /undefined/],
    [null, /null/],
    [3, /3/],
    [Symbol("kv"), /a symbol/],
    [["kv"], /an array/],
    ["", /""/],
    ["a b", /"a b".*letters/],
    ["a/b", /letters/],
    ["ä", /letters/],
    ["a\n", /letters/],
    ["x".repeat(KEYSPACE_NAME_LENGTH_MAX + 1), /at most 128/],
    ["RaftKV.Keyspaces", /reserved for raft-kv/],
    ["RaftFleet.x", /reserved for raft-kv/],
  ])("rejects the keyspace name %s", (name, message) => {
    expect(() => checkKeyspaceName(name)).toThrow(refused("INVALID_KEYSPACE_NAME", message));
  });

  test("accepts any printable group or zone name", () => {
    for (const name of ["g", "my group", "日本", "a/b:c"]) {
      expect(() => checkGroupName(name)).not.toThrow();
      expect(() => checkZone(name)).not.toThrow();
    }
  });

  test.each<[unknown]>([[undefined], [7], [""], ["a\nb"], ["a\0"], ["\ud800"], ["x".repeat(999)]])(
    "rejects the group or zone name %o",
    (name) => {
      expect(() => checkGroupName(name)).toThrow(refused("INVALID_ARGUMENT", /group name/));
      expect(() => checkZone(name)).toThrow(refused("INVALID_ZONE", /zone/));
    },
  );

  test("reserves system prefixes for groups but not for zones", () => {
    expect(() => checkGroupName("RaftFleet.Fleet")).toThrow(
      refused("INVALID_ARGUMENT", /reserved/),
    );
    expect(() => checkZone("RaftKV.zone")).not.toThrow();
    expect(() => checkZone("x".repeat(ZONE_NAME_LENGTH_MAX))).not.toThrow();
  });
});

describe("modules", () => {
  const command = () => ["ok", 1, undefined, 0] as const;
  const query = () => [1, 1] as const;
  const init = () => 0;
  class Module {
    command() {}
    query() {}
    init() {}
  }

  test("accepts objects, class instances and functions with the required methods", () => {
    expect(() => checkModule({ command, query }, null)).not.toThrow();
    expect(() => checkModule(new Module(), undefined)).not.toThrow();
    expect(() =>
      checkModule(
        Object.assign(() => {}, { command, query }),
        null,
      ),
    ).not.toThrow();
    expect(() => checkModule({ command, query }, { onCommandCommitted() {} })).not.toThrow();
    expect(() => checkModule({ command, query }, { onQueryAnswered() {} })).not.toThrow();
    expect(() => checkDataModule({ init, command, query })).not.toThrow();
    expect(() => checkDataModule(new Module())).not.toThrow();
  });

  test.each<[unknown, unknown, RegExp]>([
    [undefined, null, /it is undefined/],
    [null, null, /it is null/],
    ["module", null, /it is a string/],
    [[command, query], null, /it is an array/],
    [{}, null, /command is missing/],
    [{ command }, null, /query is missing/],
    [{ command, query: 3 }, null, /query is a number/],
    [{ command: {}, query }, null, /command is a plain object/],
    [{ command, query }, 3, /LeaderHook.*it is a number/],
    [{ command, query }, {}, /onCommandCommitted, onQueryAnswered, .*: it has none of them/],
    [{ command, query }, { onCommandCommited() {} }, /has none of them/],
    [{ command, query }, { onQueryAnswered: 1 }, /onQueryAnswered is a number/],
  ])("rejects the module %o with the hook %o", (module, hook, message) => {
    expect(() => checkModule(module, hook)).toThrow(refused("INVALID_MODULE", message));
  });

  test.each<[unknown, unknown, RegExp]>([
    [undefined, undefined, /DataModule.*it is undefined/],
    [{ command, query }, undefined, /init is missing/],
    [{ init, query }, undefined, /command is missing/],
    [{ init, command, query: null }, undefined, /query is null/],
    [{ init, command, query }, { onQueryAnswered: 1 }, /onQueryAnswered is a number/],
  ])("rejects the group module %o with the hook %o", (module, hook, message) => {
    expect(() => checkDataModule(module, hook)).toThrow(refused("INVALID_MODULE", message));
  });
});

test("a misspelt hook member causes a warning", async () => {
  const module = { command: () => ["ok", 1, 1, 1], query: () => [1, 1] };
  const warned: string[] = [];
  const hear = ({ message }: Error) => void warned.push(message);
  process.on("warning", hear);
  const onCommandCommitted = () => undefined;
  checkModule(module, { onCommandCommitted, untildone: true, log: [], count: 0 });
  checkModule(module, { onCommandCommitted, onComandCommitted: () => undefined, untilDone: true });
  checkDataModule(
    { ...module, init: () => 0 },
    { onComandCommitted: 1, onElected: () => undefined },
  );
  await new Promise(setImmediate);
  process.off("warning", hear);
  expect(warned).toEqual([
    expect.stringContaining("untildone"),
    expect.stringContaining("Did you mean onCommandCommitted?"),
  ]);
});
