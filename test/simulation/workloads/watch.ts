/** The watch workload. */
import { RaftKVError } from "../../../ts/base/errors.ts";
import { EXPECTED, type IdKeyspace } from "../calls.ts";
import type { ObservationChecker } from "../invariants/committed-reads.ts";
import { WatchChecker } from "../invariants/watch.ts";
import type { IdMap } from "../mutating-module.ts";
import type { Owner, VirtualTime } from "../virtual-time.ts";
import { RANDOM_KEYS } from "./random.ts";
import { describe } from "./random-actions.ts";

/** A node. `keyspace` is set while it is up. */
interface Place {
  readonly owner: Owner;
  readonly keyspace: IdKeyspace | undefined;
}

/** Upper bounds on the time spent at one node. */
const STAYS_MS_MAX: readonly number[] = [20, 3_000, 20_000];
/** How long `HISTORY_GONE` may take if shards merged while the client was disconnected. */
const HISTORY_GONE_MS_MAX = 20_000;
/** The longest delay in consuming a change. */
const SLOW_MS_MAX = 200;

/** Watches all keys, moving from node to node with a resume token. */
export class WatchClient {
  readonly followed: WatchChecker;
  private readonly time: VirtualTime;
  private readonly shown: ObservationChecker;
  private token = "";
  private isSettling = false;
  private isOver = false;

  constructor(
    time: VirtualTime,
    committed: (key: string) => readonly string[],
    shown: ObservationChecker,
  ) {
    this.shown = shown;
    this.time = time;
    this.followed = new WatchChecker(committed, (error) => time.fail(error));
  }

  /** Watches on one node after another until `end` is called. */
  async run(pick: () => Place): Promise<void> {
    const { time } = this;
    while (!this.isOver) {
      const { keyspace, owner } = pick();
      const leaving = new AbortController();
      if (keyspace !== undefined) {
        void time.as(owner, () => this.follow(keyspace, owner, leaving.signal));
      }
      const stay = time.between(1, time.pick(STAYS_MS_MAX) as number);
      await time.pause(undefined, this.isSettling ? HISTORY_GONE_MS_MAX : stay);
      // Has no effect on a crashed process.
      leaving.abort();
    }
  }

  /** From the next node on, stays long enough to catch up or get `HISTORY_GONE`. */
  settle(): void {
    this.isSettling = true;
  }

  end(): void {
    this.isOver = true;
  }

  private async follow(keyspace: IdKeyspace, owner: Owner, signal: AbortSignal): Promise<void> {
    // The process may have been paused meanwhile.
    if (signal.aborted) return;
    const { time, followed, shown, token } = this;
    if (token === "") for (const judge of [followed, shown]) judge.begin();
    try {
      const changes = keyspace.watch<IdMap>({ present: true, from: token, signal });
      for await (const change of changes) {
        if (signal.aborted) return;
        const { key, before, after, isPresent } = change;
        if (!RANDOM_KEYS.includes(key)) followed.checkChange(change);
        else shown.checkChange(key, isPresent ? null : describe(before), describe(after));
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
