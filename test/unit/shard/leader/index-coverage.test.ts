/** A leader covers an index only as far as its own scan has come. */
import { expect, it, onTestFinished, vi } from "vitest";
import { encodeValue } from "../../../../ts/base/codec/value.ts";
import { HASH_END } from "../../../../ts/base/limits.ts";
import {
  HEAD_BYTES,
  PAGE_HEAD_BYTES,
  VALUE_HEAD_BYTES,
} from "../../../../ts/replica/addon/feed-layout.ts";
import { IndexCoverage } from "../../../../ts/shard/leader/index-coverage.ts";

const EMAIL = { name: "email", fields: ["email"], unique: false, number: 1 };
const CITY = { name: "city", fields: ["city"], unique: false, number: 2 };

/** A result of `currentRecords` with one value, whose key is empty. */
function pageOf(value: unknown, next: number): Buffer {
  const head = Buffer.alloc(PAGE_HEAD_BYTES + HEAD_BYTES + 8 + 2 + VALUE_HEAD_BYTES);
  const stored = encodeValue(value);
  head.writeUInt32LE(next, PAGE_HEAD_BYTES - 4);
  head[head.length - VALUE_HEAD_BYTES - 1] = 1;
  head.writeUInt32LE(stored.length, head.length - 4);
  return Buffer.concat([head, stored]);
}

/** A new leader whose first page is converted. It waits for `second`, its last page. */
async function leader() {
  const second = Promise.withResolvers<Buffer>();
  const records = vi.fn((from: number) =>
    from === 0 ? pageOf({ email: "a@" }, 1) : second.promise,
  );
  const coverage = new IndexCoverage({
    cluster: {
      mayConvert: () => false,
      announceConversion: async () => true,
      belongsToOtherRelease: () => false,
      isBlocked: async () => false,
      seemsVerified: () => true,
      affects: () => undefined,
      stamp: (upgrade) => ({ upgrade }),
      coversOtherReleases: async () => true,
    },
    rewriter: { rewrite: () => expect.unreachable() },
    range: () => ({ start: 0, end: HASH_END }),
    records,
    changes: () => null,
    drain: async () => true,
    failed: (error) => expect.unreachable(String(error)),
  });
  const run = (user: unknown) => ({ email: (user as { mail?: string }).mail, ...(user as object) });
  coverage.configure({ id: "a", run, check: () => undefined }, [EMAIL, CITY]);
  coverage.reset(true);
  onTestFinished(() => coverage.close());
  const covered = () => [EMAIL, CITY].map(({ number }) => coverage.coveredBelow(number));
  expect(covered()).toEqual([0, 0]);
  await vi.waitFor(() => expect(records).toHaveBeenCalledTimes(2));
  return { covered, finish: (value: unknown) => second.resolve(pageOf(value, HASH_END)) };
}

it("waits for the whole scan despite the directory's record", async () => {
  const { covered, finish } = await leader();
  expect(covered()).toEqual([1, 1]);
  finish({ email: "b@" });
  await vi.waitFor(() => expect(covered()).toEqual([HASH_END, HASH_END]));
});

it("completes only the indexes in which no value differs", async () => {
  const { covered, finish } = await leader();
  finish({ mail: "b@" });
  await vi.waitFor(() => expect(covered()).toEqual([1, HASH_END]));
});
