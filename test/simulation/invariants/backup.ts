/** The backup invariant (docs/operations/backup.md). */
import type { EntryImage } from "../../../ts/shard/protocol/entry-codec.ts";
import type { Calls, Ids } from "../calls.ts";
import { type IdMap, idsOf } from "../mutating-module.ts";
import { RANDOM_KEYS } from "../workloads/random.ts";
import { describe } from "../workloads/random-actions.ts";
import type { ObservationChecker } from "./committed-reads.ts";

/** Checks that a backup has all previously acknowledged writes, and only committed values. */
export class BackupChecker {
  private readonly calls: Calls;
  private readonly shown: ObservationChecker;
  private readonly keys: readonly string[];
  private readonly values: [key: string, value: Ids][] = [];

  constructor(calls: Calls, shown: ObservationChecker, keys: readonly string[]) {
    this.calls = calls;
    this.shown = shown;
    this.keys = keys;
  }

  /** Call before a backup. The returned function checks its entries. */
  beginBackup(): (entries: ReadonlyMap<string, EntryImage>) => void {
    const before = this.keys.map((key) => [key, this.calls.acknowledgedOn(key)] as const);
    const randomWorkload = RANDOM_KEYS.map(
      (key) => [key, this.shown.beginQuery(key, false)] as const,
    );
    return (entries) => {
      for (const [key, acknowledged] of before) {
        const value = idsOf(entries.get(key)?.value as IdMap | undefined);
        const missing = [...acknowledged].find((id) => !value.includes(id));
        if (missing !== undefined) throw new Error(`a backup lacks ${missing} on ${key}`);
        this.values.push([key, value]);
      }
      // Values expired by the leader's clock are omitted before their expiry is logged.
      for (const [key, judge] of randomWorkload) {
        if (entries.has(key)) judge(describe(entries.get(key)?.value));
      }
    };
  }

  /** `last` holds the final values. */
  check(last: ReadonlyMap<string, Ids>): void {
    for (const [key, value] of this.values) {
      const wrong = value.find((id, at) => id !== last.get(key)?.[at]);
      if (wrong !== undefined) throw new Error(`a backup has ${wrong} where ${key} never had it`);
    }
  }
}
