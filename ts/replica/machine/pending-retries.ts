/**
 * A session's rejected requests that await their retry, by key hash. Later commands on the same key
 * must not overtake them. A request is removed once it is applied or acknowledged.
 */
export class PendingRetries {
  size = 0;
  private readonly byHash = new Map<number, number[]>();

  /** Returns whether the request is new. */
  add(hash: number, request: number): boolean {
    const requests = this.byHash.get(hash);
    if (requests === undefined) this.byHash.set(hash, [request]);
    else if (requests.includes(request)) return false;
    else requests.push(request);
    this.size++;
    return true;
  }

  /** Returns whether the request was present. */
  delete(hash: number, request: number): boolean {
    const requests = this.byHash.get(hash);
    const at = requests?.indexOf(request) ?? -1;
    if (requests === undefined || at < 0) return false;
    requests.splice(at, 1);
    if (requests.length === 0) this.byHash.delete(hash);
    this.size--;
    return true;
  }

  /** Removes the requests below `acknowledged` and returns their number. */
  removeAcknowledged(acknowledged: number): number {
    const before = this.size;
    for (const [hash, requests] of this.byHash) {
      const left = requests.filter((request) => request >= acknowledged);
      if (left.length === requests.length) continue;
      this.size -= requests.length - left.length;
      if (left.length === 0) this.byHash.delete(hash);
      else this.byHash.set(hash, left);
    }
    return before - this.size;
  }

  /** Whether an earlier, unacknowledged request on this hash awaits its retry. */
  hasEarlier(hash: number, request: number, acknowledged: number): boolean {
    const requests = this.byHash.get(hash);
    return requests?.some((earlier) => earlier < request && earlier >= acknowledged) === true;
  }

  /** Calls `visit` for each request, in an order that is the same on every replica. */
  each(visit: (hash: number, request: number) => void): void {
    for (const [hash, requests] of this.byHash) {
      for (const request of requests) visit(hash, request);
    }
  }
}
