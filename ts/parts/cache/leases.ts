/** Cache leases, which let one process compute or evict while the others wait. */
import { LEASE_MS_MAX } from "../../base/validation.ts";
import type { CacheKey, CacheKeyspace, CacheLookup } from "./module.ts";

/** Renewals per lease period. */
const RENEWALS = 3;
/** Renewal stops after this many periods, so hung work cannot block others forever. */
const LEASES_MAX = 10;
/** Polling interval while waiting for a lease to expire. */
const POLL_MS = 200;

/** A lease held by this process. It delays the node's `close()` until `release` or `done`. */
export interface Lease {
  readonly id: string;
  /** Renews the lease until the returned function is called. Calls `lost` if it may be lost. */
  hold(lost?: () => void): () => void;
  release(): void;
  done(): void;
}

/** Options of `takeLease`. */
export interface LeaseRequest {
  /** Unique among all leases and entries. */
  readonly id: string;
  readonly lifetime: number;
  /** The id of an invalidated entry that the lease may replace. */
  readonly stale?: string | null;
  /** If the lease is refused, return one that excludes nobody and cannot store an entry. */
  readonly insists?: boolean;
}

/** Acquires a lease. Returns `null` if another process holds it or the key has an entry. */
export async function takeLease(
  keyspace: CacheKeyspace,
  key: CacheKey,
  { id, lifetime, stale = null, insists = false }: LeaseRequest,
): Promise<Lease | null> {
  const hold = (lost?: () => void) => holdLease(keyspace, key, { id, lifetime }, lost);
  // Not awaited: a lease that cannot be released expires.
  const release = () => void keyspace.command(key, { type: "release", id }).then(done, done);
  const done: () => void = keyspace.delayClose({ stop: release });
  let isOwn: boolean | string = false;
  try {
    isOwn = (await keyspace.command(key, { type: "lease", id, stale, lifetime })) || insists;
    return isOwn ? { id, hold, release, done } : null;
  } finally {
    if (!isOwn) done();
  }
}

/** Resolves when the key's current lease ends, even if another follows it. */
export async function waitForLeaseEnd(keyspace: CacheKeyspace, key: CacheKey): Promise<void> {
  let id: string | undefined;
  const isOver = (found?: CacheLookup) => {
    if (found?.kept.type !== "lease") return true;
    id ??= found.kept.id;
    return found.kept.id !== id;
  };
  await keyspace.waitFor(key, null, isOver, { interval: POLL_MS });
}

function holdLease(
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
  // Renewals alone must not keep the process alive.
  timer.unref();
  return () => clearInterval(timer);
}
