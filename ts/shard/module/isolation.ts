/** Decides which modules are kept from changing cached values. */
import type { ValuePerKey } from "./module.ts";

/**
 * Whether a module's queries get read-only values, and its commands' objects are copied at once.
 * raft-kv's own modules keep these rules themselves, and `copies: false` promises to.
 */
export function isIsolated(module: ValuePerKey): boolean {
  return module.copies !== false && module.builtInVersion === undefined;
}
