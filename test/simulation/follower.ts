/**
 * Somebody who follows all keys, now at one node and then at another, and goes on each time where he was.
 * `invariants/followed.ts` judges what he is given.
 */
import { RaftKVError } from "../../ts/errors.ts";
import { EXPECTED, type IdKeyspace } from "./calls.ts";
import type { KeptIds } from "./changing-module.ts";
import { Followed } from "./invariants/followed.ts";
import type { Shown } from "./invariants/shown.ts";
import type { Owner, VirtualTime } from "./virtual-time.ts";
import { describe } from "./whim.ts";
import { WHIM_KEYS } from "./whims.ts";

/** A node as long as it has the keyspace. */
interface Place {
  readonly owner: Owner;
  readonly keyspace: IdKeyspace | undefined;
}

/** How long he stays at a node at most, in milliseconds. */
const STAYS_MS_MAX: readonly number[] = [20, 3_000, 20_000];
/** Where shards were merged while he was away it takes so long until he is told to begin anew. */
const TOLD_MS_MAX = 20_000;
/** How long he looks at a change now and then. */
const SLOW_MS_MAX = 200;

/** See the head of this file. */
export class Follower {
  readonly followed: Followed;
  private readonly time: VirtualTime;
  private readonly shown: Shown;
  private token = "";
  private isTired = false;
  private isOver = false;

  constructor(time: VirtualTime, committed: (key: string) => readonly string[], shown: Shown) {
    this.shown = shown;
    this.time = time;
    this.followed = new Followed(committed, (error) => time.fail(error));
  }

  /** Follows at one place after the other until `end`. */
  async run(pick: () => Place): Promise<void> {
    const { time } = this;
    while (!this.isOver) {
      const { keyspace, owner } = pick();
      const leaving = new AbortController();
      if (keyspace !== undefined) {
        void time.as(owner, () => this.follow(keyspace, owner, leaving.signal));
      }
      const stay = time.between(1, time.pick(STAYS_MS_MAX) as number);
      await time.pause(undefined, this.isTired ? TOLD_MS_MAX : stay);
      // A process that has died hears nothing of this, and does nothing any more.
      leaving.abort();
    }
  }

  /** From the next node on he stays until he knows everything, or is told that he cannot. */
  settle(): void {
    this.isTired = true;
  }

  end(): void {
    this.isOver = true;
  }

  private async follow(keyspace: IdKeyspace, owner: Owner, signal: AbortSignal): Promise<void> {
    // The process may have stood still since.
    if (signal.aborted) return;
    const { time, followed, shown, token } = this;
    if (token === "") for (const judge of [followed, shown]) judge.begin();
    try {
      const changes = keyspace.watch<KeptIds>({ present: true, from: token, signal });
      for await (const change of changes) {
        if (signal.aborted) return;
        const { key, before, after, isPresent } = change;
        if (!WHIM_KEYS.includes(key)) followed.given(change);
        else shown.given(key, isPresent ? null : describe(before), describe(after));
        this.token = changes.token;
        if (time.chance(0.02)) await time.pause(owner, time.between(0, SLOW_MS_MAX));
      }
    } catch (error) {
      const code = error instanceof RaftKVError ? error.code : "";
      if (code === "HISTORY_GONE" && !signal.aborted) this.token = "";
      if (["ABORTED", "HISTORY_GONE", ...EXPECTED].includes(code)) return;
      time.fail(error);
    }
  }
}
