/** What the attempts of one read give, and what they leave to later ones. */
import type { RaftKVError } from "../errors.ts";
import type { Result } from "../machine/machine.ts";
import { type CallTarget, callError } from "./call.ts";
import type { Asked, Question, ReadAnswer } from "./read-calls.ts";
import { Place } from "./read-lines.ts";

/** Why nobody answered a read: no node says that it leads, or the one that was asked is silent. */
export type Miss = "no leader" | "no answer";

/** What one look for an answer gave. */
export type Attempt = { readonly result: Result } | Miss;

/** What the supposed leader has said to `Reads.askLeader`, if that was no value. */
export interface FirstAsked {
  readonly node: number;
  readonly question: Question;
  outcome(): Promise<Asked>;
}

/**
 * The place of one read, and what its attempts have asked, and got no answer to in their time. Later ones wait for that: asked anew,
 * a node that is far or has much to say would never be in time, and each answer would hold up the next.
 * No other read may use them, for they may be older than it is.
 */
export class ReadAttempts extends Place {
  coming: Map<string, Promise<ReadAnswer>> | undefined;
  /** The next attempt begins with this. */
  first: FirstAsked | undefined;
  /** The milliseconds for which it has stood among slow queries: they are added to its time. */
  stood = 0;
  /** Has it been in a line of this node's, for however short a time? */
  hasWaited = false;

  /** A late answer has come. That is no news for those who wait for theirs: thousands would ask around for each. */
  came(name: string): void {
    this.coming?.delete(name);
    this.giveUp();
  }
}

/** The error of a call whose time is over. */
export function missError(miss: Miss, target: CallTarget, isRuined = false): RaftKVError {
  if (isRuined) return callError("DATA_CORRUPTED", "not applied", target);
  return callError(miss === "no answer" ? "TIMEOUT" : "NO_LEADER", "not applied", target);
}
