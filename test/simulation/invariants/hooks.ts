/**
 * Hooks receive every applied command at least once, across leader changes, and only after it
 * commits (docs/guide/guarantees.md). An `untilDone` hook is retried until it succeeds, before the
 * key's next event.
 */
import type { LeaderHook } from "../../../ts/shard/module/module.ts";
import type { Call, Ids } from "../calls.ts";
import { type IdMap, idsOf } from "../mutating-module.ts";
import type { Owner, VirtualTime } from "../virtual-time.ts";

/** Failure rate and maximum duration of `untilDone` hook calls. */
const FAILED = 0.1;
const CALL_MS_MAX = 50;

/** Records the hook events of all nodes. */
export class HookChecker {
  private readonly commands = new Set<string>();
  private readonly time: VirtualTime;
  private readonly committed: (key: string) => Ids;
  private readonly untilDone: boolean;

  /** `committed` returns the commands applied to a key so far. */
  constructor(time: VirtualTime, committed: (key: string) => Ids, untilDone: boolean) {
    this.time = time;
    this.committed = committed;
    this.untilDone = untilDone;
  }

  /** The hook of a process. */
  hook(owner: Owner): LeaderHook<IdMap, string, string, number, "get", Ids> {
    const { untilDone } = this;
    return {
      untilDone,
      onCommandCommitted: (_before, _sizeBefore, key, id, _ret, after) => {
        const found = idsOf(after);
        if (this.committed(key)[found.length - 1] !== id || found.at(-1) !== id) {
          this.time.fail(new Error(`the hook was told that ${id} made ${found.join()} of ${key}`));
        }
        return untilDone ? this.attempt(owner, id, found.at(-2)) : void this.commands.add(id);
      },
    };
  }

  private async attempt(owner: Owner, id: string, before: string | undefined): Promise<void> {
    const { time, commands } = this;
    if (before !== undefined && !commands.has(before)) {
      time.fail(new Error(`the hook is called for ${id}, and has not succeeded for ${before}`));
    }
    await time.pause(owner, time.between(0, CALL_MS_MAX));
    if (time.chance(FAILED)) throw new Error("this call fails");
    commands.add(id);
  }

  /** Call when no calls are in flight. */
  check(calls: readonly Call[]): void {
    for (const { id, outcome } of calls) {
      if (outcome === "acknowledged" && !this.commands.has(id)) {
        throw new Error(`no hook was told of ${id}`);
      }
    }
  }
}
