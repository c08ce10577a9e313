/** The format in which a legacy shard's state migrates to a native shard. */
import { expect, it } from "vitest";
import { encodeValue, Writer } from "../../../ts/base/codec/index.ts";
import { writeNativeCertificate, writeNativeEntry } from "../../../ts/shard/format/migration.ts";

// `crates/state/src/tests/legacy.rs` decodes the same bytes.
const ENTRIES = "0004836b6579ac02bff0030000034e01010104836b657980808080802000000000";
const CERTIFICATE =
  "020000f59190967eac020902808080808020030405060100000506010affffff" +
  "7f00010506010b0300034e010106010c0501026e6f06010d0702036ec3b606010e0800";

it("entries and tombstones are encoded in the native format", () => {
  const writer = new Writer();
  const entry = { key: "key", hash: 1, fingerprint: 2 };
  writeNativeEntry(writer, { ...entry, version: 300, size: 1.5, value: [1] });
  writeNativeEntry(writer, { ...entry, version: 2 ** 40, size: 0, value: undefined });
  expect(Buffer.from(writer.copy()).toString("hex")).toBe(ENTRIES);
});

it("certificates and their retained results are encoded in the native format", () => {
  const writer = new Writer();
  writeNativeCertificate(writer, {
    tally: { count: 2, size: 5n, low: -490_469_131, high: 7 },
    ...{ transfer: 1, clock: 300, index: 9 },
    marks: [
      { node: 2 ** 40, incarnation: 3, acknowledged: 4, lastBatch: 8, heard: 5 },
      { node: 6, incarnation: 1, acknowledged: 0 },
    ],
    results: [
      [6, 1, 10, 134_217_727, [0, 5]],
      [6, 1, 11, 1, [1, encodeValue([1])]],
      [6, 1, 12, 2, [2, "COMMAND_FAILED", "no", undefined]],
      [6, 1, 13, 3, [2, "REJECTED", "nö", undefined]],
      [6, 1, 14, 4, [2, "NOT_YET", "later", undefined]],
    ],
  });
  expect(Buffer.from(writer.copy()).toString("hex")).toBe(CERTIFICATE);
});
