/** How large chunks get, and what that does to a link which all transfers and callers share. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { TRANSFER_ARRIVAL_MS, TRANSFER_INSTALLS_BYTES } from "../../ts/limits.ts";
import { Capacity } from "../../ts/workflow/capacity.ts";
import { CopyPace } from "../../ts/workflow/copy-pace.ts";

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
  keyBytes = 128,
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
    while (Date.now() < ms) {
      const { bytes, given, end } = pace.next();
      underWay += bytes;
      await pass(wayMs);
      changes += wayMs * changesPerMs();
      given(bytes, bytes / keyBytes, changes);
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
  ["does so under busy callers", { ms: 1_000, wayMs: 1, changesPerMs: (): number => 10_000 }, 512],
  [
    "outlasts them",
    { ms: 1_000, wayMs: 1, changesPerMs: () => (Date.now() < 500 ? 3_000 : 0) },
    64,
  ],
  ["takes long ways", {}, 512],
  ["does so beside others", { transfers: 4 }, 512],
  ["has larger values", { keyBytes: 160 }, 640],
  ["has only its receiver far away", { ms: 2_000, wayMs: 1, installMs: 50 }, 64],
  ["has a thin link", { rate: (): number => 0.3 }, 64],
  ["gets one", { ms: 30_000, rate: () => (Date.now() < 5_000 ? 1_000 : 0.3) }, 64],
])("sizes the chunks of a copy that %s", async (_what, how, kib) => {
  expect((await copy(how)).last).toBe(kib);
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
