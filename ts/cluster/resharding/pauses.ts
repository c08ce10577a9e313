/** Records how long keys were unavailable during handoffs. */

/** The longest pause that this node has measured for each receiving shard, in milliseconds. */
export class TransferPauses {
  private readonly shards = new Map<string, number>();

  /** Notes the pause of a transfer into a shard. */
  add(shard: string, pauseMs: number): void {
    this.shards.set(shard, Math.max(pauseMs, this.longest(shard)));
  }

  /** A shard's longest pause, or 0 if none was measured here. */
  longest(shard: string): number {
    return this.shards.get(shard) ?? 0;
  }

  /** Forgets the shards that are not among these, so that the table stays bounded. */
  retain(shards: ReadonlySet<string>): void {
    for (const name of this.shards.keys()) {
      if (!shards.has(name)) this.shards.delete(name);
    }
  }
}
