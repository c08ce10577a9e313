/** Model test of savepoints, with commands that mutate values, retain them and fail. */
import { fc } from "@fast-check/vitest";
import { expect, it } from "vitest";
import type { LeaderHook, ValuePerKey } from "../../../../ts/index.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

type Value = { texts: string[] } | string | undefined;
const KINDS = ["object", "text", "remove", "add", "same", "throw", "unreadable"] as const;
interface Step {
  readonly kind: (typeof KINDS)[number];
  readonly text: string;
}

/** Applies a step to a value. Failing steps mutate the value first. */
function applyStep(value: Value, { kind, text }: Step): Value {
  if (kind === "object") return { texts: [text] };
  if (kind === "text") return text;
  if (kind === "remove") return undefined;
  if (kind !== "same" && typeof value === "object") value.texts.push(text);
  if (kind === "throw") throw new Error("it fails");
  if (kind !== "unreadable") return value;
  // Passes validation but fails to encode.
  let isSeen = false;
  return {
    get texts() {
      if (isSeen) throw new Error("it fails later");
      isSeen = true;
      return [];
    },
  };
}

const module: ValuePerKey<NonNullable<Value>, number, Step, Value, null, Value> = {
  command(value, _size, _key, step) {
    const before = structuredClone(value);
    const next = applyStep(value, step);
    // Mutating a retained object must not affect the stored value.
    if (step.kind === "object") setImmediate(() => applyStep(next, { kind: "add", text: "kept" }));
    return [before, 1, next, 1];
  },
  query: (value) => [value, 1],
};

const text = fc.tuple(fc.constantFrom("a", "b", "c"), fc.constantFrom(1, 2, 40, 1_500, 20_000));
const step = fc.record({
  kind: fc.constantFrom(...KINDS),
  text: text.map(([letter, count]) => letter.repeat(count)),
});
/** Batches of concurrent steps, each optionally followed by a query. */
const turns = fc.array(fc.tuple(fc.array(step, { maxLength: 4 }), fc.boolean()), { maxLength: 8 });

it.each([false, true])(
  "each command sees the last successful command's value (hook: %s)",
  async (hooked) => {
    const node = await openNode({ dataDir: ":memory:" });
    let shown: unknown[] = [];
    const hook: LeaderHook = {
      onCommandCommitted: (before, _size, _key, _step, _ret, after) =>
        void shown.push([before, after]),
    };
    const values = await node.kv.openKeyspace("values", module, hooked ? hook : null, {
      maxShards: 1,
    });
    let key = 0;
    const holds = fc.property(turns, async (all) => {
      let model: Value;
      const changes: unknown[] = [];
      shown = [];
      key++;
      for (const [steps, isAsked] of all) {
        const results = steps.map((step) => values.command(key, step).catch(({ code }) => code));
        const expected = steps.map((step) => {
          if (step.kind === "throw" || step.kind === "unreadable") return "COMMAND_FAILED";
          const before = model;
          model = applyStep(structuredClone(model), step);
          changes.push([before, model]);
          return before;
        });
        expect(await Promise.all(results)).toEqual(expected);
        if (isAsked) expect(await values.query(key, null)).toEqual(model);
      }
      expect(await values.query(key, null)).toEqual(model);
      expect(shown).toEqual(hooked ? changes : []);
    });
    await fc.assert(holds, { numRuns: 1_000 });
  },
);
