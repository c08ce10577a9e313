/** A transaction's or a rewrite's place in a key's queue. */
import type { CachedKey } from "../../cache/cached-key.ts";
import { Call } from "../../commands/calls.ts";
import { NOBODY } from "../../commands/senders.ts";

/**
 * Queues with the key's commands, so that neither starves the other. When its turn comes, the key
 * is loaded, has no batch or due expiry, and is held until `KeyQueues.release`.
 */
export class KeyClaim extends Call {
  isCancelled = false;
  readonly onGranted: (key: CachedKey) => void;

  constructor(key: CachedKey, onGranted: (key: CachedKey) => void) {
    super(null, NOBODY, 0, false, key.hash, key.fingerprint);
    this.key = key;
    this.hasNoCaller = true;
    this.onGranted = onGranted;
  }
}
