/** Run times of interval and cron schedules. */
import { Cron } from "croner";
import { expect, it, vi } from "vitest";
import { checkTiming, nextTime } from "../../../../ts/calls/schedules/timing.ts";

const at = (text: string) => Date.parse(text);
const after = (timing: Parameters<typeof nextTime>[0], due: string, now: string) => {
  const next = nextTime(timing, at(due), at(now));
  return next === null ? null : new Date(next).toISOString();
};

it("does not drift when a run starts late", () => {
  const timing = { every: 60_000 };
  const due = "2026-03-01T12:00:00Z";
  expect(after(timing, due, due)).toBe("2026-03-01T12:01:00.000Z");
  expect(after(timing, due, "2026-03-01T12:00:59.999Z")).toBe("2026-03-01T12:01:00.000Z");
  expect(after(timing, due, "2026-03-01T12:07:00Z")).toBe("2026-03-01T12:08:00.000Z");
  expect(after(timing, due, "2026-03-01T11:00:00Z")).toBe("2026-03-01T12:01:00.000Z");
});

it("follows its time zone across daylight saving changes", () => {
  const timing = { cron: "30 3 * * *", timeZone: "Europe/Berlin" };
  const days = ["2026-03-28T12:00:00Z", "2026-03-29T12:00:00Z", "2026-10-24T12:00:00Z"];
  expect(days.map((now) => after(timing, now, now))).toEqual([
    "2026-03-29T01:30:00.000Z",
    "2026-03-30T01:30:00.000Z",
    "2026-10-25T02:30:00.000Z",
  ]);
  expect(after({ cron: "*/10 * * * * *" }, days[0] as string, days[0] as string)).toBe(
    "2026-03-28T12:00:10.000Z",
  );
});

it("returns null when no run time remains", () => {
  const once = { cron: "2026-03-01T12:00:00" };
  expect(after(once, "2026-01-01T00:00:00Z", "2026-01-01T00:00:00Z")).toBe(
    "2026-03-01T12:00:00.000Z",
  );
  expect(after(once, "2026-03-01T12:00:00Z", "2026-03-01T12:00:00Z")).toBeNull();
});

it("computes the next time once for thousands of schedules due together", () => {
  const timing = { cron: "0 9 * * *", timeZone: "Asia/Tokyo" };
  const now = at("2026-03-01T00:00:00Z");
  const worked = vi.spyOn(Cron.prototype, "nextRun");
  for (let late = 0; late < 2_000; late++) {
    expect(nextTime(timing, now, now + late)).toBe(at("2026-03-02T00:00:00Z"));
  }
  expect(worked.mock.calls.length).toBe(2);
  worked.mockRestore();
});

it("memoizes valid time zones and always rejects invalid ones", () => {
  const timing = { cron: "0 9 * * *", timeZone: "Asia/Seoul" };
  checkTiming(timing);
  const { DateTimeFormat } = Intl;
  const asked = vi.spyOn(Intl, "DateTimeFormat").mockImplementation(DateTimeFormat);
  for (let count = 0; count < 500; count++) checkTiming(timing);
  const { length } = asked.mock.calls;
  asked.mockRestore();
  // Another second may have begun.
  expect(length).toBeLessThan(50);
  for (const _ of [1, 2]) {
    expect(() => checkTiming({ ...timing, timeZone: "Asia/Nowhere" })).toThrow("a time zone");
  }
});

it("returns the same time regardless of earlier calls", () => {
  const crons = ["* * * * * *", "30 2 * * *", "2026-10-25T02:00:00.500", "0 0 30 2 *"];
  for (const cron of crons) {
    for (const timeZone of ["UTC", "Europe/Berlin"]) {
      for (const around of ["2026-03-29T01:00Z", "2026-10-25T00:00Z", "2026-10-25T02:00Z"]) {
        for (const now of [999, 0, -1, 500, 1, 499, 1_000, -1_000].map((ms) => at(around) + ms)) {
          const next = new Cron(cron, { timezone: timeZone }).nextRun(new Date(now));
          expect(nextTime({ cron, timeZone }, now, now)).toBe(next?.getTime() ?? null);
        }
      }
    }
  }
});

it.each([
  ["30 2,14 * * *", "Europe/Berlin", "2027-03-27T23:00Z", "01:00 12:30 00:30"],
  ["30 2,14 * * *", "Europe/Berlin", "2027-10-30T23:00Z", "00:30 13:30 01:30"],
  ["30 2,14 * * *", "Europe/Berlin", "2027-10-31T01:10Z", "13:30 01:30 13:30"],
  ["0 0,30 2 * * *", "Europe/Berlin", "2027-03-27T23:00Z", "01:00 00:00 00:30"],
  // Names that Temporal does not know.
  ["0 1-3 * * *", "PST", "2027-11-07T07:00Z", "08:00 10:00 11:00"],
  ["0 1-3 * * *", "SystemV/AST4", "2027-11-07T04:00Z", "05:00 06:00 07:00"],
  ["0 1-3 * * *", "America/New_York", "2027-11-07T04:00Z", "05:00 07:00 08:00"],
  ["15 2,3 * * *", "Australia/Lord_Howe", "2027-10-02T12:00Z", "15:30 16:15 15:15"],
  ["30 1,2 * * *", "Europe/London", "2027-03-28T00:00Z", "01:00 01:30 00:30"],
  ["30 * * * *", "Europe/Berlin", "2027-10-31T00:00Z", "00:30 01:30 02:30"],
])("runs %s in %s across the clock change after %s", (cron, timeZone, start, expected) => {
  let now = start;
  const runs = [1, 2, 3].map(() => {
    now = after({ cron, timeZone }, now, now)!;
    return now.slice(11, 16);
  });
  expect(runs.join(" ")).toBe(expected);
});
