/** Encodes and copies the argument of a command or query. Each function stops at the size limit. */
import { RaftKVError } from "../errors.ts";
import { ANSWER_BYTES_MAX, ARGUMENT_BYTES_MAX } from "../limits.ts";
import { copyWithin, encodePooledWithin, encodeWithin, TOO_LARGE } from "./value.ts";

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

/** The error for a query beyond the limit. */
export function queryTooLarge(target?: { readonly keyspace?: string }): RaftKVError {
  const message = `the query takes more than ${ANSWER_BYTES_MAX} bytes, which is the limit. Use a smaller argument`;
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied", ...target });
}

/** Encodes a query's argument, or a request that holds it. @throws `DATA_CLONE`, `INVALID_ARGUMENT` */
export function encodeQuery(query: unknown): Uint8Array {
  const encoded = encodePooledWithin(query, ANSWER_BYTES_MAX);
  if (encoded === null) throw queryTooLarge();
  return encoded;
}

/** @throws `DATA_CLONE`, `INVALID_ARGUMENT` */
export function copyQuery<T>(argument: T): T {
  // A string needs no copy, and takes at most three bytes for each character.
  if (typeof argument === "string" && 3 * argument.length > ANSWER_BYTES_MAX) encodeQuery(argument);
  const copy = copyWithin(argument, ANSWER_BYTES_MAX);
  if (copy === TOO_LARGE) throw queryTooLarge();
  return copy;
}
