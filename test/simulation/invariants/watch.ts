/** The watch invariant (docs/guide/watching.md). */
import type { Change } from "../../../ts/calls/watch/watch.ts";
import type { Ids } from "../calls.ts";
import { type IdMap, idsOf } from "../mutating-module.ts";

/** Checks that a watch gets only committed changes, once each and in order, across resumes. */
export class WatchChecker {
  /** The number of changes delivered. */
  count = 0;
  private readonly values = new Map<string, Ids>();
  private readonly committed: (key: string) => Ids;
  private readonly fail: (error: Error) => void;

  /** `committed` gives the ids of the commands on a key that are committed now. */
  constructor(committed: (key: string) => Ids, fail: (error: Error) => void) {
    this.committed = committed;
    this.fail = fail;
  }

  /** Resets for a watch that restarts from the current values. */
  begin(): void {
    this.values.clear();
  }

  checkChange({ key, before, after, isPresent }: Change<string, IdMap>): void {
    this.count++;
    const known = this.values.get(key) ?? [];
    const [former, next] = [idsOf(before), idsOf(after)];
    if (isPresent && known.length > 0) {
      this.fail(new Error(`${key} is said to be there once more`));
    } else if (!isPresent && former.join() !== known.join()) {
      const [said, had] = [former, known].map((ids) => `${ids.length} up to ${ids.at(-1)}`);
      this.fail(new Error(`the change of ${key} is of ${said}, and it had ${had}`));
    }
    this.values.set(key, next);
  }

  /** Whether the watch has caught up on these keys. Fails if it saw an uncommitted change. */
  isUpToDate(keys: readonly string[]): boolean {
    return keys.every((key) => {
      const [given, committed] = [this.values.get(key) ?? [], this.committed(key)];
      const wrong = given.find((id, at) => id !== committed[at]);
      if (wrong !== undefined) this.fail(new Error(`${key} was given ${wrong}, not committed`));
      return given.length === committed.length;
    });
  }
}
