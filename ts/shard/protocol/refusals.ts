/** Refusals that are recognized by their message. The texts must not change between versions. */
import { Refusal } from "../../replica/machine/machine.ts";
import { describeThrown } from "../module/describe.ts";

/** The refusal for an undecodable command, usually one written by another version. */
export function unreadableRefusal(thrown: unknown): Refusal {
  return new Refusal("REJECTED", `the command cannot be read: ${describeThrown(thrown)}`);
}

/** The result of a command canceled before it ran. It is logged, so no duplicate can run later. */
export const WITHDRAWN: Refusal = new Refusal("REJECTED", "withdrawn");

/** Recognizes a cancellation, including one decoded from the log or from another node. */
export function isWithdrawn({ code, message }: Refusal): boolean {
  return code === WITHDRAWN.code && message === WITHDRAWN.message;
}

const CLEAR_DENIED_PREFIX = "clear is not allowed: ";

/** The refusal for a `clear` that would bypass code on which the application relies. */
export function clearDenied(reason: string): Refusal {
  return new Refusal("REJECTED", CLEAR_DENIED_PREFIX + reason);
}

/** Recognizes the refusal of `clearDenied`. */
export function isClearDenied({ code, message }: Refusal): boolean {
  return code === "REJECTED" && message.startsWith(CLEAR_DENIED_PREFIX);
}

const IDS_FULL_PREFIX = "the shard has no room for another id";

/** The refusal for a new idempotency key. */
export function idsFull(node: string, bytesMax: number): Refusal {
  const message =
    `${IDS_FULL_PREFIX}, because the ids on ${node} have used its budget of ` +
    `${Math.round(bytesMax / 2 ** 20)} MiB. Retry later with the same id. For a higher rate, ` +
    "return smaller results or raise the memory option";
  return new Refusal("COMMAND_FAILED", message);
}

/** Recognizes the refusal of `idsFull`. */
export function isIdsFull({ code, message }: Refusal): boolean {
  return code === "COMMAND_FAILED" && message.startsWith(IDS_FULL_PREFIX);
}

const BAD_STAMP_PREFIX = "the stamp is out of range; the current stamp is ";

/** The eviction fence's refusal. `current` is a stamp that the shard would accept. */
export function badStampRefusal(current: number): Refusal {
  return new Refusal("BAD_STAMP", `${BAD_STAMP_PREFIX}${current}`);
}

/** The acceptable stamp in a `BAD_STAMP` refusal. */
export function currentStampIn({ message }: Refusal): number {
  return Number(message.slice(BAD_STAMP_PREFIX.length));
}

const KEY_LOCKED = "the key is locked by a transaction";

/** The refusal for a call that would have to wait longer for a transaction. */
export function keyLocked(): Refusal {
  return new Refusal("NOT_YET", KEY_LOCKED);
}

/** Whether a call was refused because of a transaction's lock. */
export function isKeyLocked({ code, message }: Refusal): boolean {
  return code === "NOT_YET" && message === KEY_LOCKED;
}

const BEING_RESTORED = "a restore is overwriting the key";

/** The refusal for a call in the scope of a restore. Callers of 0.5.0 retry it like any `NOT_YET`. */
export function beingRestored(): Refusal {
  return new Refusal("NOT_YET", BEING_RESTORED);
}

/** Recognizes the refusal of `beingRestored`. */
export function isBeingRestored({ code, message }: Refusal): boolean {
  return code === "NOT_YET" && message === BEING_RESTORED;
}
