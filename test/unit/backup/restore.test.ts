/** The pure parts of a restore. */
import { expect, it } from "vitest";
import { readRestoreTime } from "../../../ts/admin/backup/restore-time.ts";
import { DigestSet, digestOf } from "../../../ts/backup/restoring/digest-set.ts";
import { inSteps, type SavedHolder } from "../../../ts/backup/restoring/holder-order.ts";
import { FIRST_CLIENT_NODE } from "../../../ts/base/limits.ts";
import { isAllowed } from "../../../ts/calls/transactions/request-checks.ts";

const TIME = Date.parse("2026-11-25T13:30:00Z");

it.each([
  new Date(TIME),
  TIME,
  String(TIME),
  String(TIME / 1000),
  "2026-11-25T13:30Z",
  " 2026-11-25  14:30:00 +01:00\n",
  "2026-11-25 13:30 utc",
  "Wed, 25 Nov 2026 13:30:00 GMT",
])("reads the time %j", (given) => {
  expect(readRestoreTime(given)).toBe(TIME);
});

it.each([
  ["10 minutes ago", 600_000],
  ["1.5h ago", 5_400_000],
  ["now", 0],
])("reads the age %s", (given, ageMs) => {
  const before = Date.now();
  const now = readRestoreTime(given) + ageMs;
  expect([now >= before, now <= Date.now()]).toEqual([true, true]);
});

it.each([
  ["2026-11-25 14:30", /no time zone. Write "2026-11-25 14:30 UTC", or ".* [+-]\d{4}"/],
  ["2026-11-25", /incomplete/],
  ["14:30", /incomplete/],
  ["03/04/2026 14:30 UTC", /ambiguous/],
  ["2026-02-30 14:30Z", /does not exist/],
  ["2 months ago", /Write a date/],
  [TIME / 1000, /multiply seconds/],
  [new Date(Number.NaN), /valid Date/],
])("refuses the time %j", (given, problem) => {
  expect(() => readRestoreTime(given)).toThrow(problem);
});

it("keeps all digests while the set grows", () => {
  const digests = Array.from({ length: 10_000 }, (_, at) => digestOf(String(at)));
  const set = new DigestSet();
  const members = digests.slice(0, 5_000);
  expect(members.every((it) => set.add(it) && !set.add(it))).toBe(true);
  expect(digests.filter((it) => set.has(it))).toEqual(members);
});

it("orders a long chain of holders with cycles in a second index", () => {
  const entries = Array.from(
    { length: 50_000 },
    (_, at): SavedHolder => ({
      identity: at,
      bytes: new Uint8Array(1),
      savedTerms: [`a:${at}`, `b:${at}`],
      currentTerms: [`a:${at - 1}`, `b:${at ^ 1}`],
    }),
  );
  const steps = inSteps({ name: "kv", needsCheck: true, canHold: true }, entries);
  const stepOf = new Map(steps.flatMap((step, at) => step.map((it) => [it.identity, at] as const)));
  const step = (key: number) => stepOf.get(key) ?? -1;
  const isInOrder = (_: SavedHolder, at: number) =>
    step(at + 1) <= step(at) && step(at ^ 1) === step(at);
  expect([stepOf.size, entries.every(isInOrder)]).toEqual([50_000, true]);
});

it("lets only members restore a key in a transaction", () => {
  const requestOf = (...flag: boolean[]) => ({
    type: "dryRun",
    keys: [["key", [[true, new Uint8Array(1), ...flag]]]],
  });
  const [member, client] = [
    { node: 1, incarnation: 1, isMember: true },
    { node: FIRST_CLIENT_NODE, incarnation: 1, isMember: false },
  ];
  expect(isAllowed(requestOf(), client)).toBe(true);
  expect(isAllowed(requestOf(true), member)).toBe(true);
  expect(isAllowed(requestOf(true), client)).toBe(false);
});
