/** Encodes and copies the argument of a command. Each function stops at the size limit. */
import { RaftKVError } from "../errors.ts";
import { ARGUMENT_BYTES_MAX } from "../limits.ts";
import { copyWithin, encodeWithin, TOO_LARGE } from "./value.ts";

/** The error for an argument beyond the limit. */
export function argumentTooLarge(): RaftKVError {
  const message = `the argument takes more than ${ARGUMENT_BYTES_MAX} bytes, which is the limit; split it`;
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}

/** @throws `DATA_CLONE`, `INVALID_ARGUMENT` */
export function encodeArgument(argument: unknown): Uint8Array {
  const encoded = encodeWithin(argument, ARGUMENT_BYTES_MAX);
  if (encoded === null) throw argumentTooLarge();
  return encoded;
}

/** @throws `DATA_CLONE`, `INVALID_ARGUMENT` */
export function copyArgument<T>(argument: T): T {
  const copy = copyWithin(argument, ARGUMENT_BYTES_MAX);
  if (copy === TOO_LARGE) throw argumentTooLarge();
  return copy;
}
