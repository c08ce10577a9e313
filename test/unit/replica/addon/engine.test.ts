/** Data transfer, event order and error conversion at the native boundary. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { ERROR_CODES, RaftKVError } from "../../../../ts/base/errors.ts";
import { SLICE_MS } from "../../../../ts/base/flow/scheduler.ts";
import { type NativeEngine, openEngine } from "../../../../ts/replica/addon/engine.ts";
import { EVENT_TYPE, LEASE_FOREVER } from "../../../../ts/replica/addon/frames.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";
import { Collector, carries, OPTIONS, open, record } from "./support.ts";

const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

function directory(): string {
  const path = mkdtempSync(join(tmpdir(), "raft-kv-native-"));
  cleanups.push(() => rmSync(path, { recursive: true }));
  return path;
}

async function opened(options?: Parameters<typeof open>[0]) {
  const both = await open(options);
  cleanups.push(() => both.engine.close());
  return both;
}

const bytes = (text: string) => new TextEncoder().encode(text);

test("a submitted command is delivered as an entry", async () => {
  const { engine, collector } = await opened();
  expect(await engine.createGroup(7, bytes("descriptor"))).toBeGreaterThanOrEqual(0);
  const outbox = new Uint8Array(256);
  const command = record(7, 1, bytes("increase"));
  outbox.set(command);
  engine.submit(outbox, command.length, 1);
  await collector.until(() => collector.of(EVENT_TYPE.entry).some((e) => e.group === 7));
  const entries = collector.of(EVENT_TYPE.entry);
  expect(entries.filter((entry) => carries(entry, bytes("increase")))).toHaveLength(1);
});

test("the lease of a group appears in shared memory once the host is ready", async () => {
  const { engine, collector } = await opened();
  const slots = new Int32Array(engine.leases());
  const slot = await engine.createGroup(3, bytes("d"));
  await collector.until(() => collector.of(EVENT_TYPE.leaderReady).length > 0);
  expect(Atomics.load(slots, slot)).toBe(LEASE_FOREVER);
  await engine.closeGroup(3);
  expect(Atomics.load(slots, slot)).toBe(0);
});

test("all engines in a process share the lease slots", async () => {
  const [first, second] = [await opened(), await opened()];
  expect(first.engine.leases()).toBe(second.engine.leases());
});

test("reopening a directory replays its log, keeps the node id and increments the incarnation", async () => {
  const dataDir = directory();
  const first = await open({ dataDir });
  await first.engine.createGroup(5, bytes("kept"));
  const texts = Array.from({ length: 50 }, (_, at) => bytes(`command-${at}.`));
  for (const [at, text] of texts.entries()) {
    const command = record(5, at + 1, text);
    first.engine.submit(command, command.length, 0);
  }
  const entriesOf = (from: Collector) =>
    texts.map((text) => from.of(EVENT_TYPE.entry).findIndex((entry) => carries(entry, text)));
  await first.collector.until(() => entriesOf(first.collector).every((at) => at >= 0));
  const before = first.engine.identity();
  await first.engine.close();

  const second = await opened({ dataDir });
  const after = second.engine.identity();
  expect(after).toEqual({ ...before, incarnation: before.incarnation + 1 });
  const [stored, ...others] = second.engine.storedGroups();
  expect(others).toEqual([]);
  expect(stored?.group).toBe(5);
  expect(new TextDecoder().decode(stored?.descriptor)).toBe("kept");
  await second.engine.openGroup(5);
  await second.collector.until(() => entriesOf(second.collector).every((at) => at >= 0));
  const order = entriesOf(second.collector);
  expect(order).toEqual([...order].sort((a, b) => a - b));
});

test("a data directory is locked until close", async () => {
  const dataDir = directory();
  const { engine } = await opened({ dataDir });
  const refused = await openEngine({ ...OPTIONS, dataDir }, () => {}).catch((error) => error);
  expect(refused).toBeInstanceOf(RaftKVError);
  expect(refused.code).toBe("DATA_DIR_LOCKED");
  expect(refused.message).toContain(String(process.pid));
  await engine.close();
  await (await open({ dataDir })).engine.close();
});

test("hold stops push delivery, and drain returns the held events", async () => {
  const { engine, collector } = await opened();
  await engine.createGroup(9, bytes("d"));
  await collector.until(() => collector.of(EVENT_TYPE.leaderReady).length > 0);
  const pushed = collector.events.length;
  engine.hold();
  const texts = Array.from({ length: 200 }, (_, at) => bytes(`held-${at}.`));
  for (const [at, text] of texts.entries()) {
    const command = record(9, at + 1, text);
    engine.submit(command, command.length, 0);
    if (at % 20 === 0) await new Promise((resolve) => setImmediate(resolve));
  }
  const missing = () =>
    texts.filter((text) => !collector.of(EVENT_TYPE.entry).some((e) => carries(e, text)));
  const pulled = new Collector();
  while (texts.some((text) => !pulled.events.some((event) => carries(event, text)))) {
    const next = engine.drain(1024);
    if (next === null) engine.hold();
    else pulled.take(next);
    await new Promise((resolve) => setImmediate(resolve));
  }
  expect(collector.events.length).toBe(pushed);
  expect(missing()).toHaveLength(texts.length);
  expect(engine.drain(1024)).toBeNull();
  const last = record(9, 1000, bytes("pushed again"));
  engine.submit(last, last.length, 0);
  await collector.until(() => collector.events.some((e) => carries(e, bytes("pushed again"))));
});

test("no event is lost or duplicated when switching between push and pull", async () => {
  const seen: number[] = [];
  let engine: NativeEngine | undefined;
  let done: () => void = () => {};
  const count = 3000;
  const finished = new Promise<void>((resolve) => {
    done = resolve;
  });
  let busy = false;
  const take = (buffer: Buffer | null | undefined) => {
    for (const [, number] of (buffer ?? Buffer.alloc(0)).toString("latin1").matchAll(/<(\d+)>/g)) {
      seen.push(Number(number));
    }
    if (seen.length >= count) done();
  };
  const pull = () => {
    const next = engine?.drain(512);
    if (next === null || next === undefined) {
      busy = false;
      return;
    }
    take(next);
    setImmediate(pull);
  };
  engine = await openEngine(OPTIONS, (buffer, more) => {
    expect(busy).toBe(false);
    take(buffer);
    if (!more && seen.length % 3 !== 0) return;
    // Act like a host that has used up its time slice.
    if (!more) engine?.hold();
    busy = true;
    setImmediate(pull);
  });
  cleanups.push(() => engine?.close());
  await engine.createGroup(2, bytes("d"));
  for (let request = 1; request <= count; request++) {
    const command = record(2, request, bytes(`<${request}>`));
    engine.submit(command, command.length, 0);
    if (request % 7 === 0) await new Promise((resolve) => setImmediate(resolve));
  }
  await finished;
  expect(seen).toEqual(Array.from({ length: count }, (_, at) => at + 1));
});

test.each([
  [1, SLICE_MS + 3, 1],
  // The first wake-up may come within the slice of the group's own events.
  [SLICE_MS, 1, 3],
])(
  "delivery yields to the event loop under constant load when callers take %i ms",
  async (milliseconds, inTurnMax, countedFrom) => {
    const count = 200;
    // Only callers advance the clock; a machine stall would look like a long application turn.
    const realNow = performance.now.bind(performance);
    const now = vi.spyOn(performance, "now").mockReturnValue(0);
    cleanups.push(() => now.mockRestore());
    let engine: NativeEngine | undefined;
    let [taken, sinceTurn, most] = [0, 0, 0];
    const turns = setInterval(() => {
      sinceTurn = 0;
    }, 1);
    cleanups.push(() => clearInterval(turns));
    const submit = (to: NativeEngine) => {
      const command = record(2, taken + 1, bytes("next"));
      to.submit(command, command.length, 0);
    };
    const take = (buffer: Buffer | null) => {
      if (engine === undefined || !buffer?.includes("next") || ++taken === count) return;
      if (taken >= countedFrom) most = Math.max(most, ++sinceTurn);
      // Like a caller's continuation, this runs after the buffer is handled.
      queueMicrotask(() => {
        if (engine === undefined) return;
        const end = realNow() + milliseconds;
        now.mockReturnValue(taken * milliseconds);
        submit(engine);
        while (engine.statistics().eventBytes === 0 || realNow() < end);
      });
    };
    engine = await openEngine(OPTIONS, (buffer, more) => {
      for (let next: Buffer | null = buffer; next !== null;) {
        take(next);
        next = (more && engine?.drain(512)) || null;
      }
    });
    cleanups.push(() => engine?.close());
    await engine.createGroup(2, bytes("d"));
    submit(engine);
    await eventually("all commands", () => taken === count);
    expect(most).toBeLessThanOrEqual(inTurnMax);
  },
);

test("close is idempotent, and later calls fail with CLOSED", async () => {
  const { engine } = await opened();
  await engine.createGroup(4, bytes("d"));
  await Promise.all([engine.close(), engine.close()]);
  await engine.close();
  const command = record(4, 1, bytes("late"));
  expect(() => engine.submit(command, command.length, 0)).toThrow(
    expect.objectContaining({ code: "CLOSED", action: "reopen" }),
  );
  expect(engine.drain(1024)).toBeNull();
  await expect(engine.openGroup(4)).rejects.toMatchObject({ code: "CLOSED" });
  engine.ref();
  engine.unref();
});

/** Values of many types, none of them a valid id, a byte array or a function. */
const INVALID_VALUES: readonly unknown[] = [
  ...[undefined, null, "text", true, {}, [], 1.5, -1, Number.NaN, Number.POSITIVE_INFINITY],
  ...[2 ** 53, 1n, Symbol("s"), new Map(), new Float64Array(2), new ArrayBuffer(8), new Date()],
];

type Method = (...parameters: unknown[]) => unknown;

test("invalid arguments throw typed errors", async () => {
  const { engine } = await opened();
  await engine.createGroup(1, bytes("d"));
  const ok = new Uint8Array(24);
  /** Valid arguments for each method. The test replaces one at a time. */
  const calls: Record<string, readonly unknown[]> = {
    createGroup: [11, ok],
    openGroup: [11],
    closeGroup: [11],
    removeGroup: [11],
    submit: [ok, 24, 0],
    drain: [1024],
    setRoutes: [1, "kv", new Uint32Array([0]), new Uint32Array([1])],
    removeRoutes: [1],
    hashKey: [1, ok],
    tryFindRecord: [1, ok],
    fetchRecord: [1, ok],
    findGroup: [1, 0],
    isCurrent: [1],
    hostReady: [1, 1, 0],
    resumeTimeFrom: [1, 0],
    snapshotPiece: [1, 1, ok],
    finishSnapshot: [1, 1],
    failSnapshot: [1, 1, "reason"],
  };
  for (const [name, good] of Object.entries(calls)) {
    for (const position of good.keys()) {
      for (const bad of INVALID_VALUES) {
        if (typeof good[position] === typeof bad && typeof bad === "string") continue;
        const call = engine[name as keyof NativeEngine] as Method;
        const outcome = await settle(() => call.apply(engine, good.with(position, bad)));
        expect(outcome, `${name}, argument ${position}: ${String(bad)}`).toBeInstanceOf(
          RaftKVError,
        );
        expect(ERROR_CODES).toContain((outcome as RaftKVError).code);
        expect((outcome as RaftKVError).code).toBe("INVALID_ARGUMENT");
      }
    }
  }
});

async function settle(call: () => unknown): Promise<unknown> {
  try {
    return await call();
  } catch (error) {
    return error;
  }
}

test("invalid options throw typed errors", async () => {
  for (const name of Object.keys(OPTIONS)) {
    for (const bad of INVALID_VALUES) {
      if (typeof bad === "string") continue;
      const options = { ...OPTIONS, [name]: bad } as unknown as typeof OPTIONS;
      // The addon uses null for ":memory:"; the API layer rejects it.
      if (name === "dataDir" && bad === null) continue;
      const outcome = await settle(() => openEngine(options, () => {}));
      expect(outcome, `${name}: ${String(bad)}`).toBeInstanceOf(RaftKVError);
    }
  }
  const noFunction = 1 as unknown as () => void;
  expect(await settle(() => openEngine(OPTIONS, noFunction))).toBeInstanceOf(RaftKVError);
});

test("malformed records are refused as a whole", async () => {
  const { engine } = await opened();
  await engine.createGroup(6, bytes("d"));
  const good = record(6, 1, bytes("argument"));
  const corruptions: [string, (words: Uint32Array) => void][] = [
    ["length 0", (words) => words.fill(0, 0, 1)],
    ["a length that is no multiple of 4", (words) => words.fill(29, 0, 1)],
    ["a length beyond the buffer", (words) => words.fill(4096, 0, 1)],
    ["a key longer than the record", (words) => words.fill(0x00ff_ffff, 5, 6)],
  ];
  for (const [what, corrupt] of corruptions) {
    const copy = good.slice();
    corrupt(new Uint32Array(copy.buffer));
    expect(() => engine.submit(copy, copy.length, 0), what).toThrow(RaftKVError);
  }
  for (const length of [1, 4, 23]) {
    expect(() => engine.submit(good, length, 0), `${length} bytes`).toThrow(RaftKVError);
  }
});
