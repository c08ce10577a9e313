/** The packed encoding of a rate limit status. */
import { fc, it } from "@fast-check/vitest";
import { expect } from "vitest";
import { decodeValue, encodeValue } from "../../../ts/base/codec/value.ts";
import { packStatus, toStatus, unpackStatus } from "../../../ts/parts/rate-limit/status.ts";

const time = fc.oneof(
  fc.integer({ min: 0, max: 2 ** 48 - 1 }),
  fc.integer({ min: 0, max: 8e15 }),
  fc.constantFrom(0, 2 ** 24 - 1, 2 ** 24, 2 ** 32, 2 ** 48 - 1, 2 ** 48),
);

it.prop([fc.record({ remaining: fc.nat(1e9), retryAfter: time, resetAt: time })])(
  "round-trips through packing and the codec",
  (figures) => {
    const sent = decodeValue(encodeValue(packStatus(figures))) as ReturnType<typeof packStatus>;
    expect(unpackStatus(sent)).toEqual(toStatus(figures));
  },
);
