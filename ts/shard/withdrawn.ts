/** The outcome of a command that its sender took back before it ran. */
import { Refusal } from "../machine/machine.ts";

/** It stands in the log like any other, so that no copy of the command runs later. */
export const WITHDRAWN: Refusal = new Refusal("REJECTED", "withdrawn");

/** Is it that one, wherever it was made? */
export function isWithdrawn({ code, message }: Refusal): boolean {
  return code === WITHDRAWN.code && message === WITHDRAWN.message;
}
