/** Leases in a cache, by which one process does something while the others wait. */
import type { CacheKey, CacheKeyspace, Found } from "./cache-module.ts";
import { LEASE_MS_MAX } from "./given.ts";

/** A lease is renewed so many times within its length, */
const RENEWALS = 3;
/** and for at most so many lengths: what never ends does not hold others up for ever. */
const LEASES_MAX = 10;
/** How often to look whether it has run out. */
const LOOK_MS = 200;

/** Resolves once the lease is over that a key has now, also if another one follows. */
export async function leaseOver(keyspace: CacheKeyspace, key: CacheKey): Promise<void> {
  let id: string | undefined;
  const isOver = (found?: Found) => {
    if (found?.kept.type !== "lease") return true;
    id ??= found.kept.id;
    return found.kept.id !== id;
  };
  await keyspace.waitFor(key, null, isOver, { interval: LOOK_MS });
}

/** Renews a lease until it is stopped, or another process may have the next one. */
export function holdLease(
  keyspace: CacheKeyspace,
  key: CacheKey,
  { id, lifetime }: { readonly id: string; readonly lifetime: number },
  lost?: () => void,
): () => void {
  let renewals = RENEWALS * LEASES_MAX;
  const end = () => {
    clearInterval(timer);
    lost?.();
  };
  const timer = setInterval(
    () => {
      if (renewals-- === 0) {
        end();
        return;
      }
      const renewing = keyspace.command(key, { type: "renew", id, lifetime });
      renewing.then(
        (isOwn) => isOwn || end(),
        () => undefined,
      );
    },
    Math.min(lifetime / RENEWALS, LEASE_MS_MAX),
  );
  // A computation that nothing else keeps going is no reason for a process to stay.
  timer.unref();
  return () => clearInterval(timer);
}
