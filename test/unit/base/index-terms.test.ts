/** The host's terms, and their agreement with what a replica reads from the encoded value. */
import { fc, test as property } from "@fast-check/vitest";
import { expect, test } from "vitest";
import { encodeValue } from "../../../ts/base/codec/index.ts";
import {
  encodeTerm,
  hasNullTerm,
  InvalidTerm,
  TermReader,
} from "../../../ts/base/indexes/terms.ts";
import { HASH_END } from "../../../ts/base/limits.ts";
import { orderedKey } from "../../../ts/replica/addon/ordered-key.ts";
import { createStandaloneShard } from "../../../ts/replica/addon/standalone-shard.ts";
import { chunksOf } from "../../../ts/shard/cache/chunked-value.ts";
import { type Content, EntryWriter } from "../../../ts/shard/format/entry.ts";
import { withAlarms } from "../../../ts/shard/module/alarms.ts";
import { anyValue, HOLE, sparseArray } from "./codec/support.ts";

const FIELDS = [
  ...[["a"], ["b", "a"], ["c.a"], ["c.c.é", "Ω"], ["link.a"], ["length"], ["a.length"]],
  ...[
    [{ each: "a" }],
    ["b", { each: "c.a" }],
    [{ each: "first.a.b" }, "c.a"],
    [{ each: "link.b" }],
  ],
];
const indexes = FIELDS.map((fields, at) => ({ name: "i", fields, unique: false, number: at + 1 }));
const KEY = "key";

/** The key's entries in each index of a replica that has stored this content. */
function entriesInReplica(content: Content): string[][] {
  const shard = createStandaloneShard({ keyspace: "terms", start: 0, end: HASH_END });
  const writer = new EntryWriter();
  const sender = { node: 1, incarnation: 1, acknowledged: 0, position: 0 };
  writer.begin(1, 1, [sender]);
  writer.addIndexKeys({ version: indexes.length, indexes });
  const key = { identity: KEY, version: 0, load: 0, value: null, size: 0, endsAfter: 0 };
  writer.addMutation(
    key,
    content instanceof Uint8Array ? "set" : "part",
    [{ sender, request: 1, result: null }],
    content,
  );
  const propose = (_group: number, _number: number, bytes: Uint8Array, length: number) =>
    void shard.apply(1, bytes.subarray(0, length));
  writer.propose({ propose }, 0, 0);
  return indexes.map(({ number }) => {
    const entries: string[] = [];
    for (let lower = Buffer.of(); ;) {
      const page = shard.list(0, HASH_END, lower, Buffer.of(0xff), false, 1, 0, number)!;
      // The entry follows the boundary at which to resume, and the key's hash and fingerprint.
      const at = 8 + page.readUInt32LE(4);
      if (page.length > at)
        entries.push(page.toString("latin1", at + 12, at + 12 + page.readUInt32LE(at + 8)));
      if (at === 8) return entries;
      lower = Buffer.from(page.subarray(8, at));
    }
  });
}

function entriesInHost(value: unknown): string[][] {
  return indexes.map((index) => {
    const reader = new TermReader(index);
    const terms = reader.entriesOf(value);
    expect(reader.check(value)).toEqual(
      terms instanceof InvalidTerm ? terms : reader.findObstacle(value),
    );
    // The status adds up both kinds of omitted keys.
    const entries = terms instanceof InvalidTerm ? ["\xfe"] : terms;
    if (entries.length > 0) expect(reader.findObstacle(value)).toBeNull();
    return entries.map((it) => it + orderedKey(KEY)).sort();
  });
}

const text = fc.string({ unit: fc.constantFrom("a", "\0", "ÿ", "Ω", "😀", "\ud800", "\udfff") });
const scalarKey = fc.oneof(
  text,
  fc.double({ noNaN: true }),
  fc.integer(),
  fc.bigInt(),
  fc.boolean(),
  fc.uint8Array(),
);
const nearLimit = fc
  .tuple(
    fc.constantFrom("a", "\0", "é", "€", "\ud800"),
    fc.constantFrom(682, 1_024, 2_048),
    fc.nat(1),
  )
  .map(([unit, count, more]) => unit.repeat(count + more));
const scalar = fc.oneof(
  scalarKey,
  nearLimit,
  fc.date(),
  fc.uint8Array().map((bytes) => Buffer.from(bytes)),
  fc.constantFrom(null, undefined, -0, Number.NaN, 2n ** 16_376n - 1n, -(2n ** 16_376n)),
);
const unusual = fc.constantFrom(
  new TypeError("failed", { cause: [new Date(1)] }),
  Object.assign(new Error("named"), { name: "Custom" }),
  /a+/giu,
  new ArrayBuffer(3),
  new DataView(new ArrayBuffer(2)),
  sparseArray(1, HOLE, 3),
  Object.assign(sparseArray(1, HOLE, 3), { named: 2 }),
  Array.from({ length: 16 }).reduce((inner) => [inner], 1),
  Array.from({ length: 17 }).reduce((inner) => [inner], 1),
);
const { record } = fc.letrec<{ record: Record<string, unknown>; part: unknown }>((tie) => ({
  record: fc.dictionary(fc.constantFrom("a", "b", "c", "é", "Ω", "other"), tie("part"), {
    minKeys: 2,
  }),
  part: fc.oneof(
    { maxDepth: 3 },
    { arbitrary: scalar, weight: 4 },
    { arbitrary: tie("record"), weight: 2 },
    fc.array(scalar, { maxLength: 3 }),
    fc.array(tie("part"), { maxLength: 3 }),
    fc.array(fc.oneof(fc.nat(2), tie("record")), { maxLength: 3 }).map((items) => new Set(items)),
    unusual,
    anyValue,
  ),
}));
/** Puts some of the fields into an earlier array too, so that they are stored as references. */
const shared = record.map((value) => ({ first: Object.values(value), ...value, link: value }));

property.prop([fc.oneof(record, shared, anyValue), fc.boolean()], { numRuns: 1_000 })(
  "a replica reads the same terms as the host",
  (value, hasAlarms) => {
    const encoded = encodeValue(value);
    const alarms = [{ name: "a", at: 5, failures: 0 }] as const;
    const stored = hasAlarms ? withAlarms(encoded, 0, alarms) : encoded;
    expect(entriesInReplica(stored)).toEqual(entriesInHost(value));
  },
);

test("a replica finds the fields around the Maps of a chunked value", () => {
  const large = () => new Map(Array.from({ length: 5_000 }, (_, at) => [at, { a: at }]));
  const value = { one: large(), a: 1, c: { two: large(), a: "x", small: new Map() }, b: large() };
  const chunks = chunksOf(value)!;
  expect(chunks.length).toBeGreaterThan(15_000);
  const entries = entriesInReplica({ replacesAll: true, chunks });
  expect(entries).toEqual(entriesInHost(value));
  const types = entries.map(([entry]) => entry?.[0]);
  expect(types).toEqual(["\x05", "\xfe", "\x02", ...Array(4), "\x05", "\xfe", ...Array(2)]);
});

test("the limit on elements counts those of all arrays on the path", () => {
  const numbers = (length: number) => Array.from({ length }, (_, at) => at);
  const shared = { a: numbers(499) };
  for (const [value, index, count] of [
    [{ a: numbers(1_000) }, 7, 1_000],
    [{ a: new Set(numbers(1_001)) }, 7, "invalid"],
    [{ b: 1, c: [shared, shared] }, 8, 499],
    [{ b: 1, c: [shared, shared, null] }, 8, "invalid"],
    [{ c: [shared, shared, null] }, 8, 0],
  ] as const) {
    const entries = entriesInReplica(encodeValue(value));
    expect(entries).toEqual(entriesInHost(value));
    expect(entries[index]![0]?.[0] === "\xfe" ? "invalid" : entries[index]!.length).toBe(count);
  }
});

test("an array that is shared exponentially often is too large, and is not expanded", () => {
  const a = Array.from({ length: 15 }).reduce((inner) => Array(50).fill(inner), []);
  expect(entriesInReplica(encodeValue({ a }))).toEqual(entriesInHost({ a }));
  expect(encodeTerm(a)).toEqual(new InvalidTerm("too large"));
});

property.prop([fc.oneof(scalarKey, fc.array(scalarKey))])(
  "keys sort as terms as they do as keys",
  (key) => {
    expect(encodeTerm(key)).toBe(orderedKey(key));
  },
);

test("dates and null sort after the types of keys", () => {
  const sorted = [Uint8Array.of(9), "z", 9n, 9, true, [9], new Date(-1), new Date(1), null];
  const terms = sorted.map((term) => encodeTerm(term));
  expect(terms.toSorted()).toEqual(terms);
});

test("only a whole field that is null exempts terms from uniqueness", () => {
  const others = [
    "\n\0\n",
    Uint8Array.of(0, 10),
    3.25,
    new Date(10),
    10n,
    -245n,
    true,
    [null, ["\n"]],
    [],
  ];
  const encode = (terms: readonly unknown[]) => terms.map((term) => encodeTerm(term)).join("");
  for (const first of others) {
    for (const second of others) {
      expect(hasNullTerm(encode([first, second]))).toBe(false);
      expect(hasNullTerm(encode([first, null, second]))).toBe(true);
    }
  }
});
