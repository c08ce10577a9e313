/** Reads a call of a named function: `{ add: 5 }`, or `"reset"` without an argument. */
import { isRecord } from "../../base/validation.ts";

/** The function name in a call: the string itself, or the object's only key. */
export function nameIn(call: unknown): string | undefined {
  if (typeof call === "string") return call;
  if (!isRecord(call)) return undefined;
  const names = Object.keys(call);
  return names.length === 1 ? names[0] : undefined;
}
