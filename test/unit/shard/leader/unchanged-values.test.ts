/** An unchanged object is not written to the log again. */
import { expect, it, vi } from "vitest";
import type { RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { openNode, scratchDirectory } from "../../../integration/node/support/nodes.ts";

const LATE = 4e12;

interface Note {
  text: string;
}

/** Omitted fields stay unchanged. */
interface Step {
  readonly text?: string;
  readonly size?: number;
  readonly endsAt?: number;
  readonly alarms?: Record<string, number>;
  /** Return a copy of the object. */
  readonly isCopy?: boolean;
  readonly isUnchanged?: boolean;
  /** Return the state before the command. */
  readonly tells?: boolean;
}

const notes: ValuePerKey<Note, number, Step, unknown[], null, string> = {
  command(note = { text: "" }, size, _key, step, context) {
    const met = [note.text, size, context.endsAt, context.alarms?.late];
    note.text = step.text ?? note.text;
    context.unchanged = step.isUnchanged;
    if (step.endsAt !== undefined) context.endsAt = step.endsAt;
    if (step.alarms !== undefined) context.alarms = step.alarms;
    return [step.tells ? met : [], 1, step.isCopy ? { ...note } : note, step.size ?? size];
  },
  query: ({ text }) => [text, 1],
  alarm: (note) => [[], 1, note, 1],
};

async function open(dataDir: string) {
  const node = await openNode({ dataDir });
  return { node, keyspace: await node.kv.openKeyspace("notes", notes, null, { maxShards: 1 }) };
}

/** Returns the number of bytes proposed during `work`. */
async function bytesOf(node: RaftKVNode, work: () => Promise<unknown>): Promise<number> {
  const propose = vi.spyOn(coreOf(node).engine, "propose");
  await work();
  const bytes = propose.mock.calls.reduce((sum, [, , , length]) => sum + length, 0);
  propose.mockRestore();
  return bytes;
}

it.each([80, 2_000, 15_000])(
  "an unchanged object of %i bytes is not rewritten, even if its TTL changes",
  async (length) => {
    const { node, keyspace } = await open(":memory:");
    const text = "a".repeat(length);
    await keyspace.command(1, { text });
    for (const step of [{ text }, { isCopy: true }, { isCopy: true, endsAt: LATE }]) {
      expect(await keyspace.query(1, null)).toBe(text);
      expect(await bytesOf(node, () => keyspace.command(1, step))).toBeLessThan(80);
    }
    const other = `${text.slice(1)}b`;
    expect(await bytesOf(node, () => keyspace.command(1, { text: other }))).toBeGreaterThan(length);
  },
);

it("context.unchanged avoids rewriting an object of any size", async () => {
  const { node, keyspace } = await open(":memory:");
  await keyspace.command(1, { text: "a".repeat(100_000) });
  for (const step of [{ isUnchanged: true }, { isUnchanged: true, endsAt: LATE }]) {
    expect(await bytesOf(node, () => keyspace.command(1, step))).toBeLessThan(80);
  }
  expect(await bytesOf(node, () => keyspace.command(1, {}))).toBeGreaterThan(100_000);
});

it("a failed command does not replay its whole batch", async () => {
  const { keyspace } = await open(":memory:");
  await keyspace.command(1, { text: "a" });
  const added = vi.spyOn(CachedKey.prototype, "add");
  const steps = Array.from({ length: 200 }, (_, at) => ({ text: `${at}`, size: at % 2 ? -1 : 1 }));
  await Promise.allSettled(steps.map((step) => keyspace.command(1, step)));
  const { length } = added.mock.calls;
  added.mockRestore();
  expect(await keyspace.query(1, null)).toBe("198");
  expect(length).toBeLessThan(5 * steps.length);
});

it("changes to size, TTL and alarms survive a restart even if the object is unchanged", async () => {
  const dataDir = scratchDirectory();
  const first: Step = { text: "a", size: 1 };
  const cases: readonly (readonly [turns: readonly (readonly Step[])[], left: unknown[]])[] = [
    [[[{ size: 2 }]], ["a", 2, undefined, undefined]],
    [[[{ size: 2, isUnchanged: true }]], ["a", 2, undefined, undefined]],
    [[[{ endsAt: LATE, isUnchanged: true }]], ["a", 1, LATE, undefined]],
    [[[{ alarms: { late: LATE }, isUnchanged: true }]], ["a", 1, undefined, LATE]],
    [[[{ text: "b" }, { isUnchanged: true }]], ["b", 1, undefined, undefined]],
    [[[{ text: "b", isCopy: true, isUnchanged: true }]], ["b", 1, undefined, undefined]],
    [[[{ endsAt: LATE }]], ["a", 1, LATE, undefined]],
    [[[{ alarms: { late: LATE } }]], ["a", 1, undefined, LATE]],
    [
      [[{ alarms: { late: LATE } }], [{ alarms: {} }]],
      ["a", 1, undefined, undefined],
    ],
    [[[{ text: "b", isCopy: true }, { isCopy: true }]], ["b", 1, undefined, undefined]],
    [
      [[{ text: "b" }], [{ text: "a" }]],
      ["a", 1, undefined, undefined],
    ],
  ];
  const before = await open(dataDir);
  for (const [key, [turns]] of cases.entries()) {
    for (const steps of [[first], ...turns]) {
      await Promise.all(steps.map((step) => before.keyspace.command(key, step)));
    }
  }
  await before.node.close();
  const { keyspace } = await open(dataDir);
  const found = await Promise.all(cases.map((_, key) => keyspace.command(key, { tells: true })));
  expect(found).toEqual(cases.map(([, left]) => left));
});
