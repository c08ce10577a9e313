/** Modules built with `defineModel`, `at`, and the options object of `openKeyspace`. */
import { join } from "node:path";
import { expect, expectTypeOf, it, vi } from "vitest";
import { defineModel, defineValue, type ValuePerKey } from "../../../../ts/index.ts";
import { fingerprintOf } from "../../../../ts/node/models/fingerprint.ts";
import { checkValuePerKey } from "../../../../ts/tools/testing/index.ts";
import { expectCode, failure } from "../support/errors.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";

failOnUnhandledErrors();
const WAIT = { timeout: 20_000 };

const Device = defineModel({
  initial: ([tenant]: [string, string]) => ({ tenant, owner: "", bytes: 0, tags: [] as string[] }),
  commands: {
    assign(device, owner: string) {
      device.owner = owner;
    },
    report: (device, bytes: number) => (device.bytes += bytes),
    inspect: (_device, _: undefined, { key, exists }) => ({ key, exists }),
    fail(device) {
      device.tags.push("failed");
      throw new Error("refused");
    },
    retire(device, _: undefined, context) {
      context.delete();
      return device.bytes;
    },
  },
  queries: {
    get: (device) => device,
    isOver: (device, limit: number) => device.bytes > limit,
    id: (_device, _: undefined, { key }) => key[1],
  },
});

it("commands change the value in place, and are methods of a key", async () => {
  const { kv } = await openNode();
  const devices = await kv.openKeyspace("devices", Device);
  const device = devices.at(["acme", "d1"]);
  expect(await device.get()).toBeUndefined();
  expect(await device.assign("ada")).toBeUndefined();
  const total = await device.report(512);
  expectTypeOf(total).toEqualTypeOf<number>();
  expect(total).toBe(512);
  expect(await devices.command(["acme", "d1"], { report: 1 })).toBe(513);
  expect(await device.get()).toEqual({ tenant: "acme", owner: "ada", bytes: 513, tags: [] });
  const { isOver, id } = device;
  expect([await isOver(512), await isOver(513), await id()]).toEqual([true, false, "d1"]);
  expect(await device.retire()).toBe(513);
  expect(await devices.count()).toBe(0);
});

it("a command creates a missing key, unless it throws or deletes it", async () => {
  const { kv } = await openNode();
  const devices = await kv.openKeyspace("devices", Device);
  const device = devices.at(["acme", "d1"]);
  await expectCode(() => device.fail(), "COMMAND_FAILED");
  await device.retire();
  expect(await devices.count()).toBe(0);
  expect(await device.inspect()).toEqual({ key: ["acme", "d1"], exists: false });
  expect(await device.inspect()).toMatchObject({ exists: true });
  await Promise.allSettled([device.report(1), device.fail(), device.report(2)]);
  expect(await device.get()).toMatchObject({ bytes: 3, tags: [] });
});

it("methods take call options, and keep their own copy of the key", async () => {
  const { kv } = await openNode();
  const devices = await kv.openKeyspace("devices", Device);
  const key: [string, string] = ["acme", "d1"];
  const device = devices.at(key);
  key[1] = "d2";
  expect(await device.report(5, { id: "once" })).toBe(5);
  expect(await device.report(5, { id: "once" })).toBe(5);
  expect(await device.id(undefined, { consistency: "stale" })).toBe("d1");
  await expectCode(() => device.get(undefined, { signal: AbortSignal.abort() }), "ABORTED");
  await expectCode(() => devices.at({} as never).report(1), "INVALID_KEY");
});

it("keys do not share the object that initial returns", async () => {
  const defaults = { tags: ["new"] };
  const Tagged = defineModel({
    initial: () => defaults,
    commands: { tag: (value, tag: string) => value.tags.push(tag) },
  });
  const { kv } = await openNode();
  const tagged = await kv.openKeyspace("tagged", Tagged);
  expect([await tagged.at("a").tag("x"), await tagged.at("b").tag("y")]).toEqual([2, 2]);
  expect(defaults).toEqual({ tags: ["new"] });
});

it("the context sets a TTL and alarms, and an alarm changes the value in place", async () => {
  const Timer = defineModel({
    initial: () => ({ fired: [] as string[] }),
    commands: {
      start(_timer, name: string, context) {
        context.alarms = { [name]: context.now };
        context.endsAt = context.now + 3_600_000;
        return context.endsAt;
      },
    },
    queries: {
      get: ({ fired }, _: undefined, { endsAt }) => ({ fired, endsAt }),
      remove: (_timer, _: undefined, context) => Reflect.get(context, "delete")(),
    },
    alarm(timer, name, context) {
      if (name === "end") context.delete();
      else timer.fired.push(name);
    },
  });
  const { kv } = await openNode();
  const timers = await kv.openKeyspace("timers", Timer);
  const endsAt = await timers.at("a").start("first");
  const fired = await timers.waitFor("a", "get", (timer) => timer?.fired.length === 1);
  expect(fired).toEqual({ fired: ["first"], endsAt });
  expect((await failure(() => timers.at("a").remove())).message).toContain("cannot delete");
  await timers.at("a").start("end");
  await timers.waitFor("a", "get", (timer) => timer === undefined);
});

type Old = { email: string };
type User = { emails: string[] };
const OldUser = defineModel({
  initial: (id: string): Old => ({ email: `${id}@example.com` }),
  commands: { create() {} },
  queries: { stored: (user): unknown => user },
});
const NewUser = defineModel({
  initial: (_id: string): User => ({ emails: [] }),
  upgrade: (user: Old | User) => ("emails" in user ? user : { emails: [user.email] }),
  commands: { add: (user, email: string) => user.emails.push(email) },
  queries: { emails: (user) => user.emails },
  resolveRestoreConflict: (now, saved) =>
    saved.emails.length < now.emails.length ? "saved" : undefined,
});

it("upgrade converts a value for every function, and a command stores the result", async () => {
  const { kv, fleet } = await openNode();
  const old = await kv.openKeyspace("users", OldUser);
  await old.at("ada").create();
  const backup = join(scratchDirectory(), "backup");
  await fleet.admin.backup(backup);
  const users = await kv.openKeyspace("users", NewUser);
  expect(await users.at("ada").emails()).toEqual(["ada@example.com"]);
  expect(await users.at("ada").add("second")).toBe(2);
  expect(await users.at("ada").add("third")).toBe(3);
  await fleet.admin.restore(backup);
  expect(await users.at("ada").emails()).toEqual(["ada@example.com"]);
});

it("keys do not share the defaults that upgrade adds", async () => {
  const defaults = { emails: ["default"] };
  const Defaulted = defineModel({
    initial: (_id: string): User => defaults,
    upgrade: (user: Old | User) => ("emails" in user ? user : { ...defaults, ...user }),
    commands: { add: (user, email: string) => user.emails.push(email) },
  });
  const { kv } = await openNode();
  const old = await kv.openKeyspace("users", OldUser);
  await Promise.all(["ada", "bob"].map((id) => old.at(id).create()));
  const users = await kv.openKeyspace("users", Defaulted);
  expect([await users.at("ada").add("a"), await users.at("bob").add("b")]).toEqual([2, 2]);
  expect(defaults).toEqual({ emails: ["default"] });
});

it("a value that is no object fails the call with the function's name", async () => {
  const { kv } = await openNode();
  const commands = { touch() {} };
  const counts = await kv.openKeyspace("a", defineModel({ initial: () => 0 as never, commands }));
  const { message } = await failure(() => counts.at("k").touch());
  expect(message).toContain("initial must return an object");
  const upgrade = () => undefined as never;
  const users = await kv.openKeyspace("b", defineModel({ initial: () => ({}), upgrade, commands }));
  await users.at("k").touch();
  expect((await failure(() => users.at("k").touch())).message).toContain("upgrade must return");
  expect(await users.count()).toBe(1);
});

it("a definition is refused if a member is missing, unknown or ambiguous", () => {
  const initial = () => ({});
  const model = (given: object) => () => defineModel({ initial, commands: {}, ...given });
  expect(model({ initial: undefined })).toThrow("defineModel needs initial");
  expect(model({ initial: {} })).toThrow("The initial passed to defineModel must be a function");
  expect(model({ indices: {} })).toThrow('no defineModel option named "indices"');
  expect(model({ commands: { get() {} }, queries: { get() {} } })).toThrow('"get" is both');
  expect(model({ commands: Object.fromEntries(["then"].map((name) => [name, initial])) })).toThrow(
    "await would call",
  );
  expect(() => defineValue({ commands: {}, queries: {}, alarms() {} } as never)).toThrow(
    'Did you mean "alarm"?',
  );
});

it("defineValue keeps a module's options, and its functions are methods too", async () => {
  const options = { kind: "notes", version: 2, resolveRestoreConflict: () => "saved" as const };
  const notes = defineValue({
    commands: {
      set: (_old: string | undefined, _size, _key: string, text: string) => [true, 1, text, 1],
      both: () => [0, 1, undefined, 0],
    },
    queries: { get: (text) => [text, 1], both: () => [0, 1] },
    ...options,
  });
  expect(notes).toMatchObject(options);
  const { kv } = await openNode();
  const note = (await kv.openKeyspace("notes", notes)).at("a");
  expect(await note.set("hello")).toBe(true);
  await expectCode(() => note.both(), "INVALID_ARGUMENT");
  expect(await note.get()).toBe("hello");
});

it("a model's fingerprint covers the functions that the application wrote", () => {
  const base = { initial: () => ({ n: 0 }), commands: {}, queries: { get: () => 1 } };
  const variants = [
    {},
    { initial: () => ({ n: 1 }) },
    { upgrade: () => ({ n: 2 }) },
    { queries: { get: () => 2 } },
    { alarm: () => 1 },
    { alarm: () => 2 },
  ];
  const prints = variants.map((it) =>
    fingerprintOf(defineModel({ ...base, ...it }) as ValuePerKey),
  );
  expect(new Set(prints).size).toBe(variants.length);
});

it("checkValuePerKey accepts a model", () => {
  const examples = { commands: [{ add: "a" }], queries: ["emails"] } as const;
  expect(checkValuePerKey(NewUser, examples)).toMatchObject({ ok: true, refusals: [] });
});

it("a keyspace opens with one options object", async () => {
  const { kv } = await openNode();
  const owners: (string | undefined)[] = [];
  const devices = await kv.openKeyspace("devices", Device, {
    hook: {
      onCommandCommitted: (_before, _size, _key, _arg, _ret, after) =>
        void owners.push(after?.owner),
    },
    policy: { maxShards: 3 },
    ordered: true,
  });
  await devices.at(["acme", "d1"]).assign("ada");
  await vi.waitFor(() => expect(owners).toEqual(["ada"]), WAIT);
  expect(await devices.count({ prefix: ["acme"] })).toBe(1);
  expect(await kv.getKeyspacePolicy("devices")).toMatchObject({ maxShards: 3 });
  await kv.registerKeyspace("other", Device, {});
  await kv.bindKeyspace("other", Device, { localReads: true });
  const open = (options: object) => failure(() => kv.openKeyspace("bad", Device, options));
  expect((await open({ orderd: true })).message).toContain('Did you mean "ordered"?');
  expect((await open({ onElected() {}, ordered: true })).message).toContain("Pass { hook: {");
  expect(await open({ policy: { maxShards: 0 } })).toMatchObject({ code: "INVALID_POLICY" });
  expect(await open({ hook: {} })).toMatchObject({ code: "INVALID_MODULE" });
  expect(await kv.listKeyspaces()).toEqual(["devices", "other"]);
});
