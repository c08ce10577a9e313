/** Leases in a cache, by which one process does something while the others wait. */
import { randomUUID } from "node:crypto";
import type { CacheKey, CacheKeyspace, Found } from "./cache-module.ts";
import { LEASE_MS_MAX } from "./given.ts";

/** A lease is renewed so many times within its length, */
const RENEWALS = 3;
/** and for at most so many lengths: what never ends does not hold others up for ever. */
const LEASES_MAX = 10;
/** How often to look whether it has run out. */
const LOOK_MS = 200;

/** One of this process. Its node does not close before `release` or `done`. */
export interface Lease {
  readonly id: string;
  /** Renews it until what this returns is called, or another process may have the next one. */
  hold(lost?: () => void): () => void;
  release(): void;
  done(): void;
}

/** How one is asked for. */
export interface WantedLease {
  readonly lifetime: number;
  /** The id of an entry that does not count any more. */
  readonly stale?: string | null;
  /** In place of none it takes one that keeps nobody out, and under which nothing is kept. */
  readonly insists?: boolean;
}

/** `null`: another process has the lease, or the key has an entry. */
export async function takeLease(
  keyspace: CacheKeyspace,
  key: CacheKey,
  { lifetime, stale = null, insists = false }: WantedLease,
): Promise<Lease | null> {
  const id = randomUUID();
  const hold = (lost?: () => void) => holdLease(keyspace, key, { id, lifetime }, lost);
  // No caller waits for this: a lease that cannot be given back ends by itself.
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
  // A computation that nothing else keeps going is no reason for a process to stay.
  timer.unref();
  return () => clearInterval(timer);
}
