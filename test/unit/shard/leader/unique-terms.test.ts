/** The guards against lost reservations, whose windows are too short for the simulation to hit. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { keyIdentity } from "../../../../ts/base/codec/key.ts";
import { HASH_END } from "../../../../ts/base/limits.ts";
import { CachedKey } from "../../../../ts/shard/cache/cached-key.ts";
import { CHECK_MS_MAX, CheckWindow } from "../../../../ts/shard/leader/unique/check-window.ts";
import {
  CheckedBatches,
  type Verdict,
} from "../../../../ts/shard/leader/unique/checked-batches.ts";
import { NO_LOSSES } from "../../../../ts/shard/leader/unique/term-reservations.ts";
import {
  UniqueTerms,
  type UniqueTermsContext,
} from "../../../../ts/shard/leader/unique/unique-terms.ts";
import { FINDING } from "../../../../ts/shard/protocol/unique-terms.ts";

const END = 100;
const EMAIL = { name: "email", fields: ["email"], unique: true, number: 1 };
const VALUE = { email: "ada@" };

/** The leader of a shard without keys. `ask` probes it for a key of another shard. */
function leaderWith(overrides: Partial<UniqueTermsContext> = {}) {
  const window = new CheckWindow(() => 1);
  const unique = new UniqueTerms({
    keyspace: "users",
    owns: (hash) => hash < END,
    holdersOf: async () => ({ end: END, keys: [], isPartial: false }),
    isUnlisted: () => true,
    coversOtherReleases: async () => true,
    isBlocked: async () => false,
    mustAnnounce: () => false,
    announce: async () => true,
    isSettled: () => true,
    barrier: async () => undefined,
    hasIntentBefore: () => false,
    isPaused: () => false,
    window: () => window,
    probe: async () => [FINDING.free],
    ...overrides,
  });
  unique.setIndexes({ version: 2, indexes: [EMAIL] });
  const insertionsOf = (key: string, hash: number) =>
    unique.insertionsOf({ key, hash }, [], unique.termsOf(VALUE));
  const ask = async (writer = "m", insertions = insertionsOf("remote", END)) =>
    (await unique.answer({ type: "probe", start: 0, end: END, writer, gains: insertions }))
      ?.findings[0];
  return { unique, insertionsOf, ask };
}

/** Starts the check of a batch that has set `VALUE`. */
function check(unique: UniqueTerms): Promise<Verdict> {
  const checks = new CheckedBatches({ unique, name: "leader", resume: (work) => work() });
  const key = new CachedKey(undefined as never, "ada", keyIdentity("ada"), 0, 0, 0);
  checks.changed(key, [], VALUE);
  return new Promise((resolve) => checks.check(key, resolve));
}

test("the first probe of each epoch waits for the earlier entries", async () => {
  const barriers: (() => void)[] = [];
  const { unique, ask } = leaderWith({ barrier: () => new Promise((it) => barriers.push(it)) });
  const asked = ask();
  expect(await Promise.race([asked, nextTurn("waiting")])).toBe("waiting");
  barriers.pop()!();
  expect([await asked, await ask()]).toEqual([FINDING.free, FINDING.free]);
  unique.beginEpoch();
  const lost = ask();
  unique.beginEpoch();
  barriers.pop()!();
  expect(await lost).toBeUndefined();
});

test("a sole shard needs no probe, from the first one of each epoch on", async () => {
  const { unique, insertionsOf, ask } = leaderWith({ owns: () => true });
  const insertions = insertionsOf("ada", 0);
  expect(unique.areFreeHere(insertions)).toBe(false);
  await ask();
  expect(unique.areFreeHere(insertions)).toBe(true);
  const reservation = unique.reserve("m", insertionsOf("bob", 1), NO_LOSSES);
  expect(unique.areFreeHere(insertions)).toBe(false);
  reservation.release();
  unique.beginEpoch();
  expect(unique.areFreeHere(insertions)).toBe(false);
});

test.each<[string, Partial<UniqueTermsContext>]>([
  ["another shard", { owns: (hash) => hash < HASH_END - 1 }],
  ["a listed key", { isUnlisted: () => false }],
  ["a snapshot", { isPaused: () => true }],
  ["an intent of an earlier epoch", { hasIntentBefore: () => true }],
])("a probe is needed beside %s", async (_, overrides) => {
  const { unique, insertionsOf, ask } = leaderWith({ owns: () => true, ...overrides });
  await ask();
  expect(unique.areFreeHere(insertionsOf("ada", 0))).toBe(false);
});

test("no term is free beside an intent of an earlier epoch", async () => {
  expect(await leaderWith({ hasIntentBefore: () => true }).ask()).toBe(FINDING.contended);
});

test("a writer whose reservation is lost is not told that its term is free", async () => {
  const { unique, insertionsOf, ask } = leaderWith();
  const insertions = insertionsOf("ada", 0);
  unique.reserve("m", insertions, NO_LOSSES);
  expect(await ask("m", insertions)).toBe(FINDING.free);
  unique.beginEpoch();
  expect(await ask("m", insertions)).toBe(FINDING.contended);
});

test("a probe waits only for a reservation of lower priority", async () => {
  const { unique, insertionsOf, ask } = leaderWith();
  const reservation = unique.reserve("m", insertionsOf("ada", 0), NO_LOSSES);
  expect(await ask("a")).toBe(FINDING.contended);
  const higher = ask("z");
  reservation.release();
  expect(await higher).toBe(FINDING.free);
});

test("a check is void if its epoch ends", async () => {
  const { unique } = leaderWith();
  expect(await check(unique)).toEqual({
    type: "checked",
    violations: new Map(),
    refusals: new Map(),
  });
  const checking = check(unique);
  unique.beginEpoch();
  expect(await checking).toEqual({ type: "void" });
});

test("a leader with older definitions than its log holds writes back until it has them", async () => {
  const { unique, ask } = leaderWith();
  unique.begin(4);
  const checking = check(unique);
  expect(await ask()).toBeUndefined();
  expect(await Promise.race([checking, nextTurn("waiting")])).toBe("waiting");
  unique.setIndexes({ version: 4, indexes: [EMAIL] });
  expect(await checking).toEqual({ type: "void" });
  expect(await ask()).toBe(FINDING.free);
});

test.each([
  ["unreachable", 1, "checked"],
  ["unreachable", 4, "timedOut"],
  ["contended", 1, "timedOut"],
] as const)(
  "a check that finds %s for %i times its limit, while others are decided, ends as %s",
  async (finding, limits, type) => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const until = performance.now() + (limits + 0.5) * CHECK_MS_MAX;
    const { unique } = leaderWith({
      probe: async () => {
        unique.window.enter("another");
        unique.window.leave(true);
        return [performance.now() < until ? FINDING[finding] : FINDING.free];
      },
    });
    const verdict = check(unique);
    await vi.runAllTimersAsync();
    expect(await verdict).toMatchObject({ type });
  },
);
