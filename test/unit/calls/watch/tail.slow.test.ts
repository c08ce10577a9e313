/** Watches that share a shard's tail: the changes delivered, and the reads needed. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { writeKey } from "../../../../ts/base/codec/key.ts";
import { encodeValue } from "../../../../ts/base/codec/value.ts";
import { Writer } from "../../../../ts/base/codec/writer.ts";
import { pause } from "../../../../ts/base/flow/deadline.ts";
import { FEED_BATCH_BYTES } from "../../../../ts/base/limits.ts";
import { FEED_HEAVY_BYTES_MIN } from "../../../../ts/calls/watch/heavy-keys.ts";
import { FeedBatch } from "../../../../ts/calls/watch/items.ts";
import {
  FEED_BATCH_BYTES_MAX,
  FEED_CATCH_UP_READS_MAX,
  type Rewound,
} from "../../../../ts/calls/watch/tail.ts";
import { Tails } from "../../../../ts/calls/watch/tails.ts";
import { type FeedPorts, Watch } from "../../../../ts/calls/watch/watch.ts";
import {
  checkWatchOptions,
  type WatchOptions,
} from "../../../../ts/config/options/watch-options.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** A change whose value is its version. */
interface Item {
  readonly index: number;
  readonly version: number;
  readonly key: number;
}

function encodedKey(key: number): Uint8Array {
  const writer = new Writer();
  writeKey(writer, key);
  return writer.copy();
}

/** Deliberately has collisions. */
function hashOf(key: Uint8Array): number {
  return key.reduce((hash, byte) => (hash * 31 + byte) % 1_009, 0);
}

function encodedValue(value: unknown): Buffer {
  const [head, bytes] = [Buffer.alloc(13, 1), encodeValue(value)];
  head.writeUInt32LE(bytes.length, 9);
  return Buffer.concat([head, bytes]);
}

const NONE = Buffer.of(0);
const HEAVY = encodedValue("x".repeat(FEED_HEAVY_BYTES_MIN));

function encoded({ index, version, key }: Item, hasValue: boolean, isHeavy: boolean): Buffer {
  const bytes = encodedKey(key);
  const head = Buffer.alloc(25);
  head.writeDoubleLE(index, 1);
  head.writeDoubleLE(version, 9);
  head.writeUInt32LE(hashOf(bytes), 17);
  head.writeUInt32LE(bytes.length, 21);
  const before = hasValue && isHeavy ? HEAVY : NONE;
  return Buffer.concat([head, bytes, before, hasValue ? encodedValue(version) : NONE]);
}

/** A shard's change feed, read as the engine serves it when all values are large. */
class Shard {
  readonly items: Item[] = [];
  upto = 0;
  /** History up to this index is gone. */
  since = 0;
  isSilent = false;
  exists = true;
  rewound: Rewound | undefined;
  reads = 0;
  /** The requested size of each read. */
  readonly bytes: number[] = [];
  inFlight = 0;
  peakInFlight = 0;
  /** The changes per batch, and the responding replica's lag in entries. */
  size = (): number => 10;
  lag = (): number => 0;
  isHeavy = (_key: number): boolean => false;

  apply(...keys: number[]): void {
    const index = ++this.upto;
    for (const key of keys) this.items.push({ index, key, version: this.items.length + 1 });
  }

  /** Drops the entries after `to`. */
  rewind(to: number): void {
    this.items.length = this.items.filter(({ index }) => index <= to).length;
    this.upto = to;
    this.rewound = { times: (this.rewound?.times ?? 0) + 1, to };
  }

  /** Creates the ports of another node. */
  node(): FeedPorts {
    const head = async () => (this.isSilent ? null : this.batch(0, this.upto, []));
    const tails = new Tails({
      head,
      changes: async (_group, { after, known, bytes, unwanted }) => {
        this.bytes.push(bytes);
        this.reads++;
        this.peakInFlight = Math.max(this.peakInFlight, ++this.inFlight);
        await pause(1);
        this.inFlight--;
        return this.isSilent ? null : this.read(after, known, unwanted);
      },
      more: () => pause(5),
      isForgotten: () => false,
      exists: () => this.exists,
      rewound: () => this.rewound,
    });
    return {
      keyspace: "kv",
      number: () => 1,
      cluster: () => null,
      tails,
      groups: () => [3],
      head,
      present: async () => null,
      hashOf,
    };
  }

  private read(after: number, known: number, unwanted?: Uint32Array): FeedBatch {
    if (after < this.since) return this.batch(1, this.upto, []);
    const upto = Math.max(after, this.upto - this.lag());
    const behind = this.items.filter(({ index }) => index > after && index <= upto);
    const end = behind.filter(({ version }) => version <= known).length + this.size();
    const items = behind.slice(0, end).map((item) => {
      const hasValue = item.version > known && !unwanted?.includes(hashOf(encodedKey(item.key)));
      return encoded(item, hasValue, this.isHeavy(item.key));
    });
    const [last, next] = [behind[end - 1], behind[end]];
    if (last === undefined || next === undefined) return this.batch(0, upto, items);
    const isCut = next.index === last.index;
    return this.batch(isCut ? 2 : 0, isCut ? last.index - 1 : last.index, items);
  }

  private batch(extent: number, next: number, items: readonly Buffer[]): FeedBatch {
    const head = Buffer.alloc(17);
    head[0] = extent;
    head.writeDoubleLE(next, 1);
    head.writeUInt32LE(2 ** 27, 13);
    return new FeedBatch(Buffer.concat([head, ...items]));
  }
}

function watch(ports: FeedPorts, options: WatchOptions): Watch<number, number> {
  return new Watch(ports, checkWatchOptions(options, "kv"));
}

/** Consumes a watch until it ends. */
function collect(changes: Watch<number, number>) {
  const got = { values: [] as unknown[], code: "" };
  (async () => {
    for await (const { after } of changes) got.values.push(after);
  })().catch((error) => {
    got.code = error.code;
  });
  return got;
}

function tokenAt(after: number): string {
  const place = [1, "kv", [[3, after, 0]], [], 2 ** 27, []];
  return Buffer.from(JSON.stringify(place)).toString("base64url");
}

it.each(Array.from({ length: 10 }, (_, seed) => seed + 1))(
  "delivers every change to slow consumers and across resumes on other nodes, seed %i",
  async (seed) => {
    let state = seed;
    const below = (end: number) => {
      state = (state * 48_271) % 2_147_483_647;
      return state % end;
    };
    const shard = new Shard();
    shard.size = () => 1 + below(8);
    shard.lag = () => (below(4) === 0 ? below(6) : 0);
    shard.isHeavy = (key) => key % 2 === 0;
    const nodes = [shard.node(), shard.node()];
    let isOver = false;
    const readers = Array.from({ length: 12 }, (_, at) => {
      const keys = at < 2 ? undefined : Array.from({ length: 1 + below(4) }, () => below(30));
      return { keys, values: [] as unknown[] };
    });
    const reading = readers.map(async ({ keys, values }) => {
      for (let from = tokenAt(0); !isOver; await pause(below(40))) {
        const leaving = new AbortController();
        setTimeout(() => leaving.abort(), below(150));
        const ports = below(5) === 0 ? shard.node() : (nodes[below(2)] as FeedPorts);
        const changes = watch(ports, { keys, from, signal: leaving.signal });
        try {
          for await (const { after } of changes) {
            values.push(after);
            if (below(4) === 0) await pause(below(30));
            if (below(8) === 0) break;
          }
        } catch (error) {
          expect(error).toMatchObject({ code: "ABORTED" });
        }
        from = changes.token;
      }
    });
    for (let entry = 0; entry < 200; entry++) {
      shard.apply(...Array.from({ length: below(2) * below(10) }, () => below(30)));
      await vi.advanceTimersByTimeAsync(below(10));
    }
    const expected = readers.map(({ keys }) =>
      shard.items.filter(({ key }) => keys?.includes(key) ?? true).map(({ version }) => version),
    );
    const isAll = () => readers.every(({ values }, at) => values.at(-1) === expected[at]?.at(-1));
    for (let left = 200; left > 0 && !isAll(); left--) await vi.advanceTimersByTimeAsync(200);
    isOver = true;
    await vi.advanceTimersByTimeAsync(1_000);
    await Promise.all(reading);
    expect(readers.map(({ values }) => values)).toEqual(expected);
    // Reading stops without subscribers.
    expect(vi.getTimerCount()).toBe(0);
  },
);

it("shares catch-up reads among resumed watches without delaying a new watch", async () => {
  const shard = new Shard();
  for (let entry = 0; entry < 500; entry++) shard.apply(entry % 7);
  shard.size = () => 50;
  const ports = shard.node();
  const { signal } = new AbortController();
  const old = Array.from({ length: 500 }, (_, at) =>
    collect(watch(ports, { keys: [99], from: tokenAt(at), signal })),
  );
  const fresh = collect(watch(ports, { keys: [99], signal }));
  await vi.advanceTimersByTimeAsync(1);
  shard.apply(99);
  await vi.advanceTimersByTimeAsync(8);
  expect(fresh.values).toEqual([501]);
  await vi.advanceTimersByTimeAsync(300);
  expect(old.map(({ values }) => values)).toEqual(old.map(() => [501]));
  expect(shard.peakInFlight).toBeLessThanOrEqual(FEED_CATCH_UP_READS_MAX + 1);
  expect(shard.reads).toBeLessThan(old.length);
});

it("bounds rereads of old history however far apart the cursors are", async () => {
  const shard = new Shard();
  for (let entry = 0; entry < 1_000; entry++) shard.apply(entry % 7);
  shard.apply(99);
  const ports = shard.node();
  const old = Array.from({ length: 100 }, (_, at) =>
    collect(watch(ports, { keys: [99], from: tokenAt(990 - 10 * at) })),
  );
  while (old.some(({ values }) => values.length === 0)) await vi.advanceTimersByTimeAsync(50);
  expect(shard.reads).toBeLessThan(100 * (FEED_CATCH_UP_READS_MAX + 2));
});

it("lets lagging watches catch up while older ones keep arriving", async () => {
  const shard = new Shard();
  for (let entry = 0; entry < 300; entry++) shard.apply(entry % 7);
  shard.apply(99);
  const ports = shard.node();
  const all = [];
  for (let at = 0; at < 500; at++) {
    all.push(collect(watch(ports, { keys: [99], from: tokenAt(at % 20) })));
    await vi.advanceTimersByTimeAsync(2);
  }
  expect(all.filter(({ values }) => values.length > 0).length).toBeGreaterThan(250);
});

it("fails only the watches that missed changes with HISTORY_GONE", async () => {
  const shard = new Shard();
  const ports = shard.node();
  const early = collect(watch(ports, { keys: [1] }));
  await vi.advanceTimersByTimeAsync(2);
  for (const key of [1, 1, 1]) shard.apply(key);
  shard.since = 2;
  const later = collect(watch(ports, { keys: [1], from: tokenAt(2) }));
  await vi.advanceTimersByTimeAsync(100);
  expect([early, later]).toEqual([
    { values: [], code: "HISTORY_GONE" },
    { values: [3], code: "" },
  ]);
});

it("fails only the watches that passed rewound entries, and hides those entries from others", async () => {
  const shard = new Shard();
  const ports = shard.node();
  const running = collect(watch(ports, {}));
  await vi.advanceTimersByTimeAsync(2);
  for (const key of [1, 1, 1]) shard.apply(key);
  await vi.advanceTimersByTimeAsync(100);
  shard.rewind(1);
  const [behind, beyond] = [1, 2].map((at) =>
    collect(watch(ports, { keys: [2], from: tokenAt(at) })),
  );
  const fresh = watch(ports, { keys: [2] });
  const restarted = collect(fresh);
  await vi.advanceTimersByTimeAsync(1);
  shard.apply(2);
  await vi.advanceTimersByTimeAsync(100);
  const { token } = fresh;
  // Nothing is lost this time.
  shard.rewind(2);
  shard.apply(2);
  const [later, older] = [token, tokenAt(2)].map((from) => collect(watch(shard.node(), { from })));
  await vi.advanceTimersByTimeAsync(100);
  expect(running).toEqual({ values: [1, 2, 3], code: "HISTORY_GONE" });
  expect([beyond, older]).toEqual(Array(2).fill({ values: [], code: "HISTORY_GONE" }));
  expect([behind, restarted]).toEqual(Array(2).fill({ values: [2, 3], code: "" }));
  expect(later).toEqual({ values: [3], code: "" });
});

it("gives a late watch the full timeout on an unresponsive shard", async () => {
  const shard = new Shard();
  const ports = shard.node();
  const first = collect(watch(ports, {}));
  await vi.advanceTimersByTimeAsync(20);
  shard.isSilent = true;
  await vi.advanceTimersByTimeAsync(9_000);
  const second = collect(watch(ports, { from: tokenAt(0) }));
  await vi.advanceTimersByTimeAsync(5_000);
  shard.isSilent = false;
  shard.apply(1);
  await vi.advanceTimersByTimeAsync(100);
  expect([first, second]).toEqual([
    { values: [], code: "NO_LEADER" },
    { values: [1], code: "" },
  ]);
});

it("excludes a local process stall from the timeout", async () => {
  const shard = new Shard();
  shard.isSilent = true;
  const got = [{}, { from: tokenAt(0) }].map((options) => collect(watch(shard.node(), options)));
  await vi.advanceTimersByTimeAsync(100);
  // No promise callbacks run during this time.
  vi.advanceTimersByTime(60_000);
  await vi.advanceTimersByTimeAsync(1_000);
  shard.isSilent = false;
  await vi.advanceTimersByTimeAsync(1_000);
  shard.apply(1);
  await vi.advanceTimersByTimeAsync(100);
  expect(got).toEqual(Array(2).fill({ values: [1], code: "" }));
});

it("reports HISTORY_GONE for an unresponsive shard that no longer exists", async () => {
  const shard = new Shard();
  shard.isSilent = true;
  shard.exists = false;
  const got = collect(watch(shard.node(), { from: tokenAt(0) }));
  await vi.advanceTimersByTimeAsync(11_000);
  expect(got.code).toBe("HISTORY_GONE");
});

it("backs off while a shard is unavailable at the start of a watch", async () => {
  const shard = new Shard();
  shard.isSilent = true;
  const ports = shard.node();
  const head = vi.spyOn(ports, "head");
  const got = collect(watch(ports, {}));
  await vi.advanceTimersByTimeAsync(11_000);
  expect(got.code).toBe("NO_LEADER");
  expect(head.mock.calls.length).toBeLessThan(50);
});

it("fails if a shard stops responding during the initial scan", async () => {
  const got = collect(watch(new Shard().node(), { present: true }));
  await vi.advanceTimersByTimeAsync(9_000);
  expect(got.code).toBe("");
  await vi.advanceTimersByTimeAsync(2_000);
  expect(got.code).toBe("NO_LEADER");
});

it("stops reading when a watch is aborted while its consumer is idle", async () => {
  const shard = new Shard();
  shard.apply(1);
  const ending = new AbortController();
  const changes = watch(shard.node(), { from: tokenAt(0), signal: ending.signal });
  const first = changes[Symbol.asyncIterator]().next();
  await vi.advanceTimersByTimeAsync(20);
  expect((await first).value).toMatchObject({ after: 1 });
  ending.abort();
  await vi.advanceTimersByTimeAsync(20);
  expect(vi.getTimerCount()).toBe(0);
});

it("delivers heavy values that a read in flight had excluded", async () => {
  const shard = new Shard();
  shard.isHeavy = () => true;
  const ports = shard.node();
  collect(watch(ports, { keys: [1] }));
  await vi.advanceTimersByTimeAsync(20);
  shard.apply(2);
  await vi.advanceTimersByTimeAsync(20);
  while (shard.inFlight === 0) await vi.advanceTimersByTimeAsync(1);
  const got = collect(watch(ports, { keys: [2], from: tokenAt(1) }));
  shard.apply(2);
  await vi.advanceTimersByTimeAsync(50);
  expect(got.values).toEqual([2]);
});

it("delivers heavy values that another watch's catch-up read had excluded", async () => {
  const shard = new Shard();
  shard.isHeavy = () => true;
  shard.apply(1, 2);
  const ports = shard.node();
  collect(watch(ports, { keys: [1] }));
  await vi.advanceTimersByTimeAsync(20);
  shard.apply(2);
  await vi.advanceTimersByTimeAsync(20);
  const late = [1, 2].map((key) => collect(watch(ports, { keys: [key], from: tokenAt(0) })));
  await vi.advanceTimersByTimeAsync(50);
  expect(late.map(({ values }) => values)).toEqual([[1], [2, 3]]);
});

it("grows the batch size while lagging, then shrinks it", async () => {
  const shard = new Shard();
  shard.isHeavy = () => true;
  shard.size = () => Math.ceil((shard.bytes.at(-1) ?? 0) / HEAVY.length);
  const got = collect(watch(shard.node(), {}));
  await vi.advanceTimersByTimeAsync(20);
  for (let key = 0; key < 1_000; key++) shard.apply(key);
  await vi.advanceTimersByTimeAsync(60);
  expect(got.values).toHaveLength(1_000);
  expect([Math.max(...shard.bytes), shard.bytes.at(-1)]).toEqual([
    FEED_BATCH_BYTES_MAX,
    FEED_BATCH_BYTES,
  ]);
});

/** A watch on key 1 whose consumer is still handling its first change. */
async function busyWatch(shard: Shard, signal?: AbortSignal) {
  shard.apply(1);
  const changes = watch(shard.node(), { keys: [1], from: tokenAt(0), signal });
  const iterator = changes[Symbol.asyncIterator]();
  const next = async () => {
    const result = iterator.next().then(
      ({ value }) => value?.after,
      ({ code }) => code,
    );
    await vi.advanceTimersByTimeAsync(20);
    return result;
  };
  expect(await next()).toBe(1);
  return { changes, iterator, next };
}

/** Changes key 1 three times amid 16 MiB of other changes, then drops the shard's history. */
async function outrunHistory(shard: Shard, otherKey: (round: number) => number): Promise<void> {
  shard.isHeavy = () => true;
  shard.size = () => 100;
  for (let round = 0; round < 1_000; round++) {
    shard.apply(round % 400 === 0 ? 1 : otherKey(round));
  }
  await vi.advanceTimersByTimeAsync(200);
  shard.since = shard.upto;
}

it("keeps a busy consumer's watch alive through traffic on other keys", async () => {
  const shard = new Shard();
  const { next } = await busyWatch(shard);
  await outrunHistory(shard, (round) => round + 2);
  expect([await next(), await next(), await next()]).toEqual([2, 402, 802]);
  shard.apply(1);
  expect(await next()).toBe(1_002);
});

it("buffers a bounded number of changes for a busy consumer, without gaps", async () => {
  const shard = new Shard();
  const { next } = await busyWatch(shard);
  await outrunHistory(shard, () => 1);
  let expected = 2;
  for (let got = await next(); got !== "HISTORY_GONE"; got = await next()) {
    expect(got).toBe(expected++);
    expect(got).toBeLessThan(200);
  }
  expect(expected).toBeGreaterThan(50);
});

it.each(["return", "abort"])("keeps buffered changes out of the token after %s", async (end) => {
  const [shard, controller] = [new Shard(), new AbortController()];
  const { changes, iterator, next } = await busyWatch(shard, controller.signal);
  shard.apply(1, 2, 1, 1);
  await vi.advanceTimersByTimeAsync(20);
  expect(await next()).toBe(2);
  if (end === "abort") controller.abort();
  else void iterator.return();
  expect(await next()).toBe(end === "abort" ? "ABORTED" : undefined);
  expect(vi.getTimerCount()).toBe(0);
  const resumed = collect(watch(shard.node(), { keys: [1], from: changes.token }));
  await vi.advanceTimersByTimeAsync(20);
  expect(resumed.values).toEqual([4, 5]);
});
