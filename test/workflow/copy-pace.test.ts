/** How large chunks get, and what that does to a link which all transfers and callers share. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import {
  TRANSFER_ARRIVAL_MS,
  TRANSFER_BUSY_ARRIVAL_MS,
  TRANSFER_INSTALLS_BYTES,
} from "../../ts/limits.ts";
import { Capacity } from "../../ts/workflow/capacity.ts";
import { CopyPace, weightOf } from "../../ts/workflow/copy-pace.ts";

const KIB = 1024;

beforeEach(() => void vi.useFakeTimers({ now: 0 }));
afterEach(() => void vi.useRealTimers());

const pass = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Copies ranges side by side. A way takes `wayMs`, and the link to the receivers so many KiB in a millisecond. */
async function copy({
  ms = 10_000,
  transfers = 1,
  wayMs = 50,
  installMs = 0,
  stepMs = 0,
  keyBytes = 128,
  changeBytes = 30,
  changesPerMs = (): number => 0,
  rate = (): number => 1_000,
}) {
  const capacity = new Capacity(Date.now);
  const sent: { kib: number; queueMs: number; underWay: number }[] = [];
  let [freeAt, underWay] = [0, 0];
  const one = async () => {
    let changes = 0;
    const pace = new CopyPace(Date.now, capacity);
    const installs: Promise<void>[] = [];
    if (stepMs > 0) await pass(stepMs).then(pace.timeStep());
    while (Date.now() < ms) {
      const { bytes: weight, given, end } = pace.next();
      const bytes = (weight * keyBytes) / weightOf(keyBytes, 1);
      underWay += bytes;
      await pass(wayMs);
      changes += wayMs * changesPerMs();
      given(bytes, bytes / keyBytes, changes, changes * changeBytes);
      freeAt = Math.max(freeAt, Date.now()) + bytes / KIB / rate();
      const queueMs = freeAt - Date.now();
      sent.push({ kib: bytes / KIB, queueMs, underWay });
      const arrive = () => {
        underWay -= bytes;
        end(bytes);
      };
      if (installs.push(pass(queueMs + wayMs + installMs).then(arrive)) >= 8)
        await installs.shift();
    }
  };
  await Promise.all([...Array.from({ length: transfers }, one), vi.runAllTimersAsync()]);
  const most = (what: keyof (typeof sent)[0]) => Math.max(...sent.map((chunk) => chunk[what]));
  return { last: sent.at(-1)?.kib, most };
}

it.each([
  ["takes short ways", { ms: 1_000, wayMs: 1 }, 64],
  ["does so under busy callers", { ms: 1_000, wayMs: 1, changesPerMs: (): number => 3_000 }, 750],
  [
    "outlasts them",
    { ms: 1_000, wayMs: 1, changesPerMs: () => (Date.now() < 500 ? 3_000 : 0) },
    64,
  ],
  ["takes long ways", {}, 512],
  ["does so beside others", { transfers: 4 }, 512],
  ["has larger values", { keyBytes: 160 }, 640],
  ["has short ones", { keyBytes: 16 }, 64],
  [
    "has a thin link, and large values of which little changes",
    { keyBytes: 32 * KIB, rate: (): number => 0.3, changesPerMs: (): number => 1 },
    64,
  ],
  ["has only its receiver far away", { ms: 2_000, wayMs: 1, installMs: 50 }, 64],
  ["has busy nodes, one of which reads at once", { wayMs: 1, installMs: 300, stepMs: 150 }, 512],
  ["has busy nodes beside others", { transfers: 2, wayMs: 200, stepMs: 200 }, 512],
  ["was slow to begin", { ms: 1_000, wayMs: 1, stepMs: 200 }, 64],
  ["has a thin link", { rate: (): number => 0.3 }, 64],
  ["gets one", { ms: 30_000, rate: () => (Date.now() < 5_000 ? 1_000 : 0.3) }, 64],
])("sizes the chunks of a copy that %s", async (_what, how, kib) => {
  expect((await copy(how)).last).toBe(kib);
});

it.each([
  [16, 1_000, 30],
  [16, 10_000, 400],
  [KIB, 1_000, 400],
])("gets ahead of keys of %i bytes, %i in each wait of %i ms", async (keyBytes, keys, wayMs) => {
  const changesPerMs = () => keys / wayMs;
  const { last } = await copy({ ms: 30_000, wayMs, keyBytes, changeBytes: keyBytes, changesPerMs });
  expect(last).toBeGreaterThan((1.9 * keys * keyBytes) / KIB);
});

it("has its chunks arrive in time over a thin link that busy callers do not share", async () => {
  const { most } = await copy({ ms: 60_000, rate: () => 1, changesPerMs: () => 100 });
  expect(most("queueMs")).toBeLessThan(1.5 * TRANSFER_BUSY_ARRIVAL_MS);
});

it.each([1, 2, 4])("keeps the queue of a link short that %i copies fill", async (transfers) => {
  const { most } = await copy({ transfers, keyBytes: KIB, rate: () => 8 });
  expect(most("kib")).toBeGreaterThan(128);
  expect(most("queueMs")).toBeLessThan(1.5 * TRANSFER_ARRIVAL_MS);
});

it("bounds the bytes of all copies together, however fast the link is", async () => {
  const { most } = await copy({ transfers: 8, keyBytes: 10 * KIB });
  expect(most("underWay")).toBeLessThan(1.2 * TRANSFER_INSTALLS_BYTES);
});

it("gives chunks more time where steps are slow, but not where other chunks may have slowed them", () => {
  const capacity = new Capacity(Date.now);
  const arrivalBehind = (ms: number) => {
    const answered = capacity.timeStep();
    vi.advanceTimersByTime(ms);
    answered();
    return capacity.arrivalMs;
  };
  expect(arrivalBehind(5_000)).toBe(TRANSFER_BUSY_ARRIVAL_MS);
  capacity.take(KIB);
  expect(arrivalBehind(10)).toBe(TRANSFER_ARRIVAL_MS + 20);
  expect(arrivalBehind(200)).toBe(TRANSFER_ARRIVAL_MS + 20);
});
