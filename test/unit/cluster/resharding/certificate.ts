/** Tampers with native handoff certificates, to inject bugs. docs/internals/formats.md has the layout. */
import { Reader, readVarint } from "../../../../ts/base/codec/reader.ts";
import { readLong } from "../../../../ts/shard/format/fields.ts";
import type { HandoffCertificate } from "../../../../ts/shard/protocol/requests.ts";

/** A certificate's encoded fields, in order. */
type Fields = Record<"tally" | "counters" | "sessions" | "results" | "rest", Uint8Array>;

/** A list without items. */
export const NONE: Uint8Array = Uint8Array.of(0);
/** The tally of a range without keys. */
export const EMPTY_TALLY: Uint8Array = new Uint8Array(4);

/** Splits a certificate into its fields. */
export function fieldsOf(certificate: HandoffCertificate): Fields {
  const { encoded } = certificate as { readonly encoded: Uint8Array };
  const reader = new Reader(encoded);
  const skip = (numbers: number) => {
    for (let left = numbers; left > 0; left--) readLong(reader);
  };
  const skipResult = () => {
    skip(3);
    const hasOutcome = readLong(reader) % 2 === 1;
    if (!hasOutcome) return;
    skip(1);
    const length = readVarint(reader);
    reader.at += length;
  };
  const field = (read: () => void) => {
    const from = reader.at;
    read();
    return encoded.subarray(from, reader.at);
  };
  return {
    tally: field(() => skip(4)),
    counters: field(() => skip(2)),
    sessions: field(() => skip(4 * readVarint(reader))),
    results: field(() => Array.from({ length: readVarint(reader) }, skipResult)),
    rest: encoded.subarray(reader.at),
  };
}

/** Replaces fields in the certificate of an `open` step. Other steps are unchanged. */
export function withCertificate<Step extends { readonly type: string }>(
  step: Step,
  fields: Partial<Fields>,
): Step {
  if (!("certificate" in step)) return step;
  const certificate = step.certificate as HandoffCertificate;
  const encoded = Buffer.concat(Object.values({ ...fieldsOf(certificate), ...fields }));
  return { ...step, certificate: { ...certificate, encoded } };
}
