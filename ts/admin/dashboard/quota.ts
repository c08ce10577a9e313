/** Divides a size limit of the dashboard's messages among the keyspaces. */

/**
 * The largest quota up to `quotaMax` at which all keyspaces together stay within `total`. Keyspaces
 * that need less leave the remainder to the others. It is at least 1.
 */
export function fairQuota(needs: readonly number[], quotaMax: number, total: number): number {
  let left = total;
  for (const [at, need] of [...needs].sort((a, b) => a - b).entries()) {
    const share = Math.floor(left / (needs.length - at));
    if (need > share) return Math.max(1, Math.min(share, quotaMax));
    left -= need;
  }
  return quotaMax;
}
