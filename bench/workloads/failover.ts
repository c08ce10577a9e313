/** How long a client's writes wait when the process of their leader closes, freezes or crashes. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, openStore } from "raft-kv";
import { stableLeader } from "../contenders/cluster.ts";
import { table } from "../headline/markdown.ts";
import { keyAt } from "../key-load.ts";
import { longestCall } from "../loop.ts";
import { type Member, STORE, withMembers } from "../member-process.ts";
import { medianText } from "../output/markdown.ts";
import type { Workload } from "../suite.ts";

/** How long the writes run before an event, and again after they have resumed. */
const MARGIN_MS = 500;

/** Does something to the leader's process, and awaits `resumed` in that state. */
type Event = (leader: Member, resumed: () => Promise<void>) => Promise<void>;

const EVENTS: Readonly<Record<string, Event>> = {
  "Closes its node": (leader, resumed) => leader.call("close", null).then(resumed),
  "Is killed": (leader, resumed) => leader.kill().then(resumed),
  // Windows has no SIGSTOP.
  ...(process.platform !== "win32" && { Freezes: (leader, resumed) => leader.freeze(resumed) }),
};

/** Returns the longest write in milliseconds. A write that fails ends the workload. */
function measure(directory: string, event: Event): Promise<number> {
  return withMembers(directory, async (members, seeds) => {
    await using client = await connect({ seeds });
    const store = await openStore({ kv: client.kv });
    const name = await stableLeader(client, STORE);
    const leader = members.find((member) => member.name === name);
    if (leader === undefined) throw new Error(`the leader ${name} is not one of the members`);
    const write = (turn: number) => store.set(keyAt(0), turn);
    return await longestCall(1, write, async () => {
      await sleep(MARGIN_MS);
      await event(leader, async () => {
        // A freeze may let the first write through.
        for (const turn of [1, 2]) await store.set(keyAt(1), turn);
        await sleep(MARGIN_MS);
      });
    });
  });
}

export const failover: Workload = {
  name: "failover",
  title: "Failover of three members",
  async run({ directory, extent }) {
    const rows: string[][] = [];
    for (const [label, event] of Object.entries(EVENTS)) {
      const waits: number[] = [];
      // Each event gets a new cluster, because a member that keeps restarting is not made leader.
      while (waits.length < extent.repeats) {
        waits.push(await measure(join(directory, `${rows.length}-${waits.length}`), event));
      }
      rows.push([label, medianText(waits, "ms")]);
    }
    return table(["The leader's process", "A client's longest write"], rows);
  },
};
