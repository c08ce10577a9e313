/** Validates the names of streams and consumers. */
import { invalidOption } from "../../base/validation.ts";

const NAME_LENGTH_MAX = 512;

/** @throws `INVALID_OPTION` */
export function checkName(subject: string, name: unknown): string {
  if (typeof name === "string" && name !== "" && name.length <= NAME_LENGTH_MAX) return name;
  throw invalidOption(subject, name, `a string of 1 to ${NAME_LENGTH_MAX} characters`);
}
