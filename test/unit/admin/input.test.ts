/** The strict reader of text, numbers and dates. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { decodeText, parseJson, parseRequestUrl, parseTime } from "../../../ts/admin/input.ts";

test.each(["4dfc6c", "efbfbdc3", "41efbf41", "41efbf"])("the bytes %s are refused", (hex) => {
  expect(() => decodeText(Buffer.from(hex, "hex"), "it")).toThrow("it is not UTF-8");
});

test.each(["/?k=M%C3%BCller", "/?k=M\xc3\xbcller"])("the URL %s is read as UTF-8", (target) => {
  expect(parseRequestUrl(target).searchParams.get("k")).toBe("Müller");
});

test("a double is accepted however a program prints it", async () => {
  const check = (number: number) => {
    for (const text of [String(number), number.toExponential(16), number.toExponential(30)])
      expect(parseJson(`[${text}]`, String)).toEqual([number + 0]);
  };
  await fc.assert(fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), check));
  const others =
    '[9223372036854775808,1.50000000000000000000,0.10000000000000001,0e-999,"\\"1e999"]';
  expect(parseJson(others, String)).toEqual([2 ** 63, 1.5, 0.1, 0, '"1e999']);
});

test.each([
  "-9007199254740993",
  "9007199254740993.0",
  "99999999999999.99",
  "0.12345678901234567891",
  "1e-999",
  "1e999",
])("the number %s is refused with its position", (text) => {
  expect(() => parseJson(`["\\n", ${text}]`, String)).toThrow(`character 8, the number ${text} `);
});

test.each([
  "2026-03-04T12:00:00.000123Z",
  "2026-03-04 13:00+01",
  "2026-03-04 06:30:00 -0530",
  "2026-03-04 12:00:00 UTC",
  "Wed, 04 Mar 2026 12:00:00 GMT",
  "Wed Mar 04 2026 21:00:00 GMT+0900 (Japan Standard Time)",
])("the time %s is read", (text) => {
  expect(parseTime(text)).toBe(Date.UTC(2026, 2, 4, 12));
});

test.each([
  "04.03.2026",
  "03/04/2026 12:00 UTC",
  "2026-03-04T12:00:00",
  "2026-02-30T00:00:00Z",
  "2026-03-04T25:00:00Z",
  "30 Feb 2026 12:00:00 GMT",
  "4 Mar 26 12:00:00 GMT",
  "room 1",
])("the time %s is not guessed", (text) => {
  expect(parseTime(text)).toBeUndefined();
});
