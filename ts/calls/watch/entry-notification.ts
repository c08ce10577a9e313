/** Notifications of a shard's next log entry, for remote watches. */

import { pause } from "../../base/flow/deadline.ts";
import { FEED_WAIT_MS } from "../../base/limits.ts";
import { type ChangeNotifications, WaitRound } from "../read/wait-for.ts";

/** Minimum interval between reads triggered by change notifications. */
const FEED_NOTIFIED_READ_MS_MIN = 10;

/** Reuses key notifications, with this invalid keyspace name and the group id as the hash. */
const SHARDS = "";

/**
 * The notification that a leader promises with one remote read. It may be lost or spurious. Long
 * polling is not used because many shards would exhaust the RPC budget.
 */
export class EntryNotification extends WaitRound {
  isPromised = false;

  /** Call before sending the read, since the notification may overtake the reply. */
  listen(waits: ChangeNotifications, group: number): void {
    this.unlisten ??= waits.listen(SHARDS, group, this.wake);
  }

  /** Resolves when the next read is due. `readAt` is the time of the previous one. */
  async untilNextRead(readAt: number): Promise<void> {
    // Align the timeouts of all shards, so that their reads share messages.
    await this.wait(Math.ceil(FEED_WAIT_MS - (performance.now() % FEED_WAIT_MS)), false);
    const early = readAt + FEED_NOTIFIED_READ_MS_MIN - performance.now();
    if (early > 0) await pause(early);
  }
}

/** Sends the notification from the leader. */
export function sendEntryNotification(
  waits: ChangeNotifications,
  node: number,
  group: number,
): void {
  waits.notify(node, SHARDS, [group]);
}
