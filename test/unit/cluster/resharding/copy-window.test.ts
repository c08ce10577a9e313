/** Chunk sizing and its effect on a link shared by transfers and callers. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { TRANSFER_BUSY_ARRIVAL_MS, TRANSFER_INSTALLS_BYTES } from "../../../../ts/base/limits.ts";
import {
  TRANSFER_ARRIVAL_MS,
  TransferCapacity,
} from "../../../../ts/cluster/resharding/capacity.ts";
import { CopyWindow, weightOf } from "../../../../ts/cluster/resharding/copy-window.ts";

const KIB = 1024;

beforeEach(() => void vi.useFakeTimers({ now: 0 }));
afterEach(() => void vi.useRealTimers());

const pass = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Simulates concurrent copies over a link with latency `latencyMs` and `rate` KiB per millisecond. */
async function copy({
  ms = 10_000,
  transfers = 1,
  latencyMs = 50,
  installMs = 0,
  stepMs = 0,
  keyBytes = 128,
  changeBytes = 30,
  changesPerMs = (): number => 0,
  rate = (): number => 1_000,
}) {
  const capacity = new TransferCapacity(Date.now);
  const sent: { kib: number; queueMs: number; inFlight: number }[] = [];
  let [freeAt, inFlight] = [0, 0];
  const one = async () => {
    let changes = 0;
    const pace = new CopyWindow(Date.now, capacity);
    const installs: Promise<void>[] = [];
    if (stepMs > 0) await pass(stepMs).then(pace.timeStep());
    while (Date.now() < ms) {
      const { bytes: weight, recordReply: given, end } = pace.next();
      const bytes = (weight * keyBytes) / weightOf(keyBytes, 1);
      inFlight += bytes;
      await pass(latencyMs);
      changes += latencyMs * changesPerMs();
      given(bytes, bytes / keyBytes, changes, changes * changeBytes);
      freeAt = Math.max(freeAt, Date.now()) + bytes / KIB / rate();
      const queueMs = freeAt - Date.now();
      sent.push({ kib: bytes / KIB, queueMs, inFlight });
      const arrive = () => {
        inFlight -= bytes;
        end(bytes);
      };
      if (installs.push(pass(queueMs + latencyMs + installMs).then(arrive)) >= 8)
        await installs.shift();
    }
  };
  await Promise.all([...Array.from({ length: transfers }, one), vi.runAllTimersAsync()]);
  const most = (what: keyof (typeof sent)[0]) => Math.max(...sent.map((chunk) => chunk[what]));
  return { last: sent.at(-1)?.kib, most };
}

it.each([
  ["has low latency", { ms: 1_000, latencyMs: 1 }, 64],
  [
    "competes with heavy writes",
    { ms: 1_000, latencyMs: 1, changesPerMs: (): number => 3_000 },
    750,
  ],
  [
    "outlasts heavy writes",
    { ms: 1_000, latencyMs: 1, changesPerMs: () => (Date.now() < 500 ? 3_000 : 0) },
    64,
  ],
  ["has high latency", {}, 512],
  ["shares a high-latency link", { transfers: 4 }, 512],
  ["has larger values", { keyBytes: 160 }, 640],
  ["has small values", { keyBytes: 16 }, 64],
  [
    "has a slow link, and large values of which little changes",
    { keyBytes: 32 * KIB, rate: (): number => 0.3, changesPerMs: (): number => 1 },
    64,
  ],
  ["has only its receiver far away", { ms: 2_000, latencyMs: 1, installMs: 50 }, 64],
  [
    "has busy nodes, one of which reads at once",
    { latencyMs: 1, installMs: 300, stepMs: 150 },
    512,
  ],
  ["has busy nodes beside others", { transfers: 2, latencyMs: 200, stepMs: 200 }, 512],
  ["was slow to begin", { ms: 1_000, latencyMs: 1, stepMs: 200 }, 64],
  ["has a slow link", { rate: (): number => 0.3 }, 64],
  ["loses bandwidth", { ms: 30_000, rate: () => (Date.now() < 5_000 ? 1_000 : 0.3) }, 64],
])("the chunk size adapts to a copy that %s", async (_what, how, kib) => {
  expect((await copy(how)).last).toBe(kib);
});

it.each([
  [16, 1_000, 30],
  [16, 10_000, 400],
  [KIB, 1_000, 400],
])(
  "a copy outpaces writes of %i bytes at a rate of %i per %i ms",
  async (keyBytes, keys, latencyMs) => {
    const changesPerMs = () => keys / latencyMs;
    const { last } = await copy({
      ms: 30_000,
      latencyMs,
      keyBytes,
      changeBytes: keyBytes,
      changesPerMs,
    });
    expect(last).toBeGreaterThan((1.9 * keys * keyBytes) / KIB);
  },
);

it("chunks arrive in time over a slow link that busy writers do not share", async () => {
  const { most } = await copy({ ms: 60_000, rate: () => 1, changesPerMs: () => 100 });
  expect(most("queueMs")).toBeLessThan(1.5 * TRANSFER_BUSY_ARRIVAL_MS);
});

it.each([1, 2, 4])(
  "queueing delay stays short on a link saturated by %i copies",
  async (transfers) => {
    const { most } = await copy({ transfers, keyBytes: KIB, rate: () => 8 });
    expect(most("kib")).toBeGreaterThan(128);
    expect(most("queueMs")).toBeLessThan(1.5 * TRANSFER_ARRIVAL_MS);
  },
);

it("the in-flight bytes of all copies are limited, however fast the link is", async () => {
  const { most } = await copy({ transfers: 8, keyBytes: 10 * KIB });
  expect(most("inFlight")).toBeLessThan(1.2 * TRANSFER_INSTALLS_BYTES);
});

it("slow steps extend the delivery target unless chunks may have caused the delay", () => {
  const capacity = new TransferCapacity(Date.now);
  const arrivalBehind = (ms: number) => {
    const answered = capacity.timeStep();
    vi.advanceTimersByTime(ms);
    answered();
    return capacity.arrivalMs;
  };
  expect(arrivalBehind(5_000)).toBe(TRANSFER_BUSY_ARRIVAL_MS);
  capacity.reserve(KIB);
  expect(arrivalBehind(10)).toBe(TRANSFER_ARRIVAL_MS + 20);
  expect(arrivalBehind(200)).toBe(TRANSFER_ARRIVAL_MS + 20);
});
