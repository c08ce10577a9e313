/**
 * Word of a shard's next entry, from its leader to a node that follows its changes without a replica. It may be lost, and
 * may come without an entry. No call stays open for it: those of many shards would leave no room for others.
 */
import { DEFAULT_CALL } from "../client/call.ts";
import { WaitRound } from "../client/wait-for.ts";
import { encodeValue } from "../codec/value.ts";
import type { Core } from "../core/core.ts";
import { FEED_WAIT_MS } from "../limits.ts";
import { shardRead } from "../shard/requests.ts";

/** It goes the way of word of keys: with this, which no keyspace is called, and the group for a hash. */
const SHARDS = "";

/** Resolves at word of an entry behind this one, or after a while; at once where nobody promises word. */
export async function wordOfEntry({ reads }: Core, group: number, after: number): Promise<void> {
  const round = new WaitRound();
  round.unlisten = reads.waits.listen(SHARDS, group, round.wake);
  const request = encodeValue(shardRead.word(after, reads.waits.node));
  const until = performance.now() + FEED_WAIT_MS;
  const answer = await reads.attempt(group, request, DEFAULT_CALL, until, {}).catch(() => "failed");
  if (typeof answer === "object" && answer.result === true) {
    // The rests for all shards end together, so that their next reads share messages.
    await round.rest(Math.ceil(FEED_WAIT_MS - (performance.now() % FEED_WAIT_MS)), false);
  }
  round.end();
}

/** The leader's side of that. */
export async function tellOfEntry(
  core: Core,
  node: number,
  group: number,
  after: number,
): Promise<void> {
  const hasCome = await core.engine.changesCome(group, after, FEED_WAIT_MS).catch(() => false);
  if (hasCome) core.reads.waits.tell(node, SHARDS, [group]);
}
