/** Errors thrown by user code reach the caller but are never stored or replicated. */
import { inspect } from "node:util";
import * as v from "valibot";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { decodeValue, encodeValue } from "../../../../ts/base/codec/value.ts";
import { settleResults } from "../../../../ts/replica/host/forwarded-results.ts";
import { Refusal, type Result } from "../../../../ts/replica/machine/machine.ts";
import {
  isSameAnswer,
  packAnswer,
  packResult,
  unpackAnswer,
  unpackResult,
} from "../../../../ts/replica/machine/result.ts";
import { Sessions } from "../../../../ts/replica/machine/sessions.ts";
import { causeOf, lazyCauseOf, thrownText } from "../../../../ts/replica/machine/thrown.ts";

const error = new RangeError("too many lamps");
const refusal = new Refusal("COMMAND_FAILED", "it failed", undefined, error);
const roundTrip = <T>(packed: T): T => decodeValue(encodeValue(packed)) as T;

test("a snapshot omits the thrown error", () => {
  const sessions = new Sessions();
  const batch = sessions.begin(1, 1, 1, 0, 1);
  if (batch === null) throw new Error("the batch is late");
  sessions.retain(batch, 1, 0, refusal);
  const without = [2, "COMMAND_FAILED", "it failed", undefined];
  expect(sessions.image()[0]?.results).toEqual([1, 0, without]);
  expect(packResult(refusal)).toEqual(without);
});

test("an answer carries the thrown error's type, message and stack", () => {
  const answer = unpackAnswer(roundTrip(packAnswer(refusal))) as Refusal;
  for (const cause of [causeOf(thrownText(answer.thrown)), lazyCauseOf(answer.thrown)]) {
    expect(cause).toBeInstanceOf(RangeError);
    expect(cause).toMatchObject({ message: "too many lamps", stack: error.stack });
  }
  expect(unpackAnswer(roundTrip(packAnswer(7)))).toBe(7);
});

test("copying an error captures no new stack frames", () => {
  const { prepareStackTrace, stackTraceLimit } = Error;
  let frames = 0;
  Error.prepareStackTrace = (_error, sites) => {
    frames += sites.length;
  };
  const cause = causeOf(["Error", "no", "Error: no\n    at there"]) as Error;
  Error.prepareStackTrace = prepareStackTrace;
  expect(cause.stack).toBe("Error: no\n    at there");
  expect([frames, Error.stackTraceLimit]).toEqual([0, stackTraceLimit]);
});

test("copying an error formats no stack, and the copy's stack is hidden", () => {
  const text = thrownText(error);
  const { prepareStackTrace } = Error;
  const format = vi.fn();
  Error.prepareStackTrace = format;
  const copies = [causeOf(text), lazyCauseOf(new TypeError("no"))];
  Error.prepareStackTrace = prepareStackTrace;
  expect(format).not.toHaveBeenCalled();
  expect(copies.flatMap((copy) => Object.keys(copy as Error))).toEqual([]);
});

test("answers are the same only if the whole errors are", () => {
  const answerOf = (changes: object) => {
    const usual = { message: "no", stack: "at here", code: "A", cause: error };
    return packAnswer(new Refusal("COMMAND_FAILED", "no", undefined, { ...usual, ...changes }));
  };
  expect(isSameAnswer(answerOf({}), answerOf({}))).toBe(true);
  for (const changes of [
    { stack: "at there" },
    { code: "B" },
    { left: 0 },
    { cause: new Error() },
  ]) {
    expect(isSameAnswer(answerOf({}), answerOf(changes))).toBe(false);
    expect(isSameAnswer(answerOf(changes), answerOf({}))).toBe(false);
  }
});

test.each([error, new Error("x".repeat(10_000)), { message: "no" }, "no", 7, {}, undefined])(
  "a lazy copy of an error equals an eager one: %#",
  (thrown) => {
    const [lazy, usual] = [() => lazyCauseOf(thrown), causeOf(thrownText(thrown))];
    expect(inspect(lazy())).toBe(inspect(usual));
    expect(Object(structuredClone(lazy())).stack).toBe(Object(usual).stack);
  },
);

test("a lazy copy asks for the stack once, when it is needed", () => {
  const get = vi.fn(() => "Error: no\n    at there");
  const thrown = Object.defineProperty({ message: "no" }, "stack", { get });
  const [read, changed] = [lazyCauseOf(thrown), lazyCauseOf(thrown)] as [Error, Error];
  changed.stack = "another";
  expect([changed.stack, get.mock.calls.length]).toEqual(["another", 0]);
  expect([read.stack, read.stack]).toEqual(Array(2).fill("Error: no\n    at there"));
  expect(get).toHaveBeenCalledOnce();
});

test("answers are compatible with older nodes in both directions", () => {
  // Older nodes decode answers like retained results.
  const old = unpackResult(roundTrip(packAnswer(refusal)) as never);
  expect(old).toEqual(new Refusal("COMMAND_FAILED", "it failed"));
  const results: Result[] = [];
  const theirs = encodeValue([1, [[5, 1, [3], [packResult(refusal)]]]]);
  settleResults(theirs, { node: 5, incarnation: 1 }, (_, result) => results.push(result));
  expect(results).toEqual([new Refusal("COMMAND_FAILED", "it failed")]);
});

test.each([[7], [[]], [[1]], [["a", "b"]], [["a", "b", 3]], [{ length: 1 }]])(
  "an answer's malformed error %j is ignored",
  (given) => {
    const answer = unpackAnswer([2, "COMMAND_FAILED", "it failed", undefined, given as never]);
    expect(answer).toEqual(new Refusal("COMMAND_FAILED", "it failed"));
  },
);

const sent = (thrown: unknown) => {
  const packed = packAnswer(new Refusal("COMMAND_FAILED", "", undefined, thrown));
  return causeOf(thrownText((unpackAnswer(roundTrip(packed)) as Refusal).thrown));
};

test("a cause keeps the issues of each validator, and the first of very many", () => {
  const parsers = [
    (given: unknown) => z.array(z.number().min(1)).parse(given),
    (given: unknown) =>
      v.parse(
        v.array(
          v.pipe(
            v.number(),
            v.check((it) => it > 0),
          ),
        ),
        given,
      ),
  ];
  for (const parse of parsers) {
    for (const length of [1, 5_000]) {
      let cause: unknown;
      try {
        parse(Array(length).fill(0));
      } catch (thrown) {
        cause = sent(thrown);
      }
      const { issues } = cause as { issues: unknown[] };
      expect(issues[0]).toMatchObject({ path: [0], message: expect.any(String) });
      expect(issues.length).toBeGreaterThanOrEqual(Math.min(length, 20));
    }
  }
});

test("a cause keeps the first errors of an AggregateError, with their properties", () => {
  const errors = Array.from({ length: 5_000 }, (_, code) =>
    Object.assign(new TypeError("bad"), { code }),
  );
  const cyclic = new AggregateError(["text", ...errors], "all failed");
  cyclic.errors.splice(2, 0, new AggregateError([], "inner"));
  cyclic.errors[2].errors.push(cyclic.errors[2]);
  const cause = sent(cyclic) as AggregateError;
  expect(cause).toBeInstanceOf(AggregateError);
  expect(cause.errors.slice(0, 4)).toMatchObject([
    "text",
    { code: 0 },
    { message: "inner" },
    { code: 1 },
  ]);
  expect(cause.errors[1]).toBeInstanceOf(TypeError);
  expect(cause.errors.length).toBeGreaterThan(20);
  expect(cause.errors.length).toBeLessThan(1_000);
});
