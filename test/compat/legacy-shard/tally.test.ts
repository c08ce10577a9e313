import { expect, it } from "vitest";
import type { Entry } from "../../../ts/shard/legacy/hash-trie.ts";
import { Tally } from "../../../ts/shard/legacy/tally.ts";

it("a legacy shard's tally matches the one that crates/state computes", () => {
  const tally = new Tally();
  const entries = [
    [0, 0, 1],
    [134_217_727, 4_294_967_295, 2],
    [67_108_864, 2_147_483_648, 4_294_967_296],
    [12_345_678, 3_141_592_653, 9_007_199_254_740_991],
  ] as const;
  const sums = entries.map(([hash, fingerprint, version]) => {
    tally.add({ hash, fingerprint: fingerprint | 0, version, size: 1.5 } as Entry);
    return [tally.low >>> 0, tally.high >>> 0];
  });
  // The numbers of `crates/state/src/legacy_tally.rs`.
  expect(sums).toEqual([
    [3_804_498_165, 2_623_445_779],
    [2_206_467_388, 1_953_692_311],
    [639_671_574, 1_813_204_009],
    [1_245_548_235, 1_859_328_475],
  ]);
});
