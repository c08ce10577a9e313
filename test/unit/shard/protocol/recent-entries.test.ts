import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import { isShortTextKey, keyIdentity, Writer, writeKey } from "../../../../ts/base/codec/index.ts";
import type { ValuePerKey } from "../../../../ts/shard/module/module.ts";
import { type Shard, ShardEntry } from "../../../../ts/shard/protocol/entry.ts";
import { RECENT_ENTRIES_MAX, RecentEntries } from "../../../../ts/shard/protocol/recent-entries.ts";
import { commandOf, END, Group } from "../../../compat/legacy-shard/harness.ts";
import { seeded } from "../../../integration/node/support/random.ts";

const nowhere = undefined as unknown as Shard;

function entryOf(hash: number, fingerprint: number): ShardEntry {
  const name = `${hash}/${fingerprint}`;
  return new ShardEntry(nowhere, name, name, hash, fingerprint | 0, 0);
}

describe("recent entries", () => {
  it("are found by hash and fingerprint until they are removed", () => {
    const recent = new RecentEntries();
    const entry = entryOf(5, -7);
    expect(recent.find(5, -7)).toBeUndefined();
    recent.add(entry, 1);
    expect(recent.find(5, -7)).toBe(entry);
    expect(recent.find(6, -7)).toBeUndefined();
    expect(recent.find(5, -8)).toBeUndefined();
    recent.delete(entry);
    expect(recent.find(5, -7)).toBeUndefined();
  });

  /** How many of `count` entries are found after all were added twice. */
  function keptOf(count: number): number {
    const recent = new RecentEntries();
    const random = seeded(count);
    const entries = Array.from({ length: count }, (_, at) => entryOf(at, random() * 2 ** 32));
    for (const entry of [...entries, ...entries]) {
      if (recent.find(entry.hash, entry.fingerprint) === undefined) recent.add(entry, count);
    }
    return entries.filter((entry) => recent.find(entry.hash, entry.fingerprint)).length;
  }

  it("are nearly all retained below capacity", () => {
    for (const count of [10, 100, 10_000, RECENT_ENTRIES_MAX / 2]) {
      expect(keptOf(count)).toBeGreaterThan(count * 0.98);
    }
  });

  it("are kept in limited memory", () => {
    const kept = keptOf(2 * RECENT_ENTRIES_MAX);
    expect(kept).toBeGreaterThan(RECENT_ENTRIES_MAX / 2);
    expect(kept).toBeLessThan(RECENT_ENTRIES_MAX * 1.01);
  });

  it("stay consistent with a table through removals", async () => {
    const step = fc.record({
      hash: fc.nat(30),
      fingerprint: fc.constantFrom(0, 1, 16, -16),
      remove: fc.boolean(),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 200, size: "max" }), (steps) => {
        const [recent, table] = [new RecentEntries(), new Map<string, ShardEntry>()];
        for (const { hash, fingerprint, remove } of steps) {
          const name = `${hash}/${fingerprint}`;
          const [present, known] = [table.get(name), recent.find(hash, fingerprint)];
          if (known !== undefined) expect(known).toBe(present);
          if (present === undefined) table.set(name, entryOf(hash, fingerprint));
          else if (remove && table.delete(name)) recent.delete(present);
          else if (known === undefined) recent.add(present, table.size);
        }
      }),
    );
  });
});

describe("a legacy shard", () => {
  it("never answers for another key that has the same hashes", async () => {
    const keys = ["aa", "ab", "a", "", "1", 1, ["1"], "\u00e9", "\u0119", "x".repeat(127), true];
    const module: ValuePerKey = {
      command: (previous, _size, key, arg) =>
        arg === "unset"
          ? [previous, 0, undefined, 0]
          : [previous, 0, [keyIdentity(key as string), arg], 1],
      query: (value) => [value, 0],
    };
    const step = fc.record({
      key: fc.constantFrom(...keys),
      argument: fc.oneof(fc.constant("unset"), fc.nat()),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
        const group = new Group(1, module, { start: 0, end: END });
        const model = new Map<unknown, unknown>();
        for (const [at, { key, argument }] of steps.entries()) {
          const session = { node: 1, incarnation: 1, batch: at, acknowledged: at, retry: false };
          const sent = { ...session, request: at, key, hash: 5, argument };
          const command = { ...commandOf(sent), hash: 5, fingerprint: 9 };
          const context = { index: at, now: 0, random: () => 0, settle: () => undefined };
          const identity = keyIdentity(key);
          const result = group.machine.apply(command, context);
          expect(result === undefined).toBe(!model.has(identity));
          if (argument === "unset") model.delete(identity);
          else model.set(identity, [identity, argument]);
        }
        const held = new Map(group.entries().map(({ identity, value }) => [identity, value]));
        expect(held).toEqual(model);
      }),
    );
  });
});

describe("isShortTextKey", () => {
  it("matches only the encoding of the same short string", async () => {
    const some = fc.oneof(
      fc.string({ maxLength: 3 }),
      fc.string({ minLength: 120, maxLength: 130 }),
      fc.constantFrom("\u00ff", "\u0100", "\ud800", 7, true, 3n, ["a"]),
    );
    await fc.assert(
      fc.property(some, some, fc.boolean(), (key, other, same) => {
        const writer = new Writer();
        writer.reserve(1);
        writer.length = 1;
        writeKey(writer, key);
        const asked = same ? key : other;
        const isIt = isShortTextKey(writer.bytes, 1, writer.length, asked);
        const short = typeof key === "string" && /^[\0-\xff]{0,127}$/.test(key);
        expect(isIt).toBe(short && asked === key);
      }),
    );
  });
});
