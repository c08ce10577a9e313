/** Reads the existing keys for a watch with `present`. */
import { type NativeEngine, NO_EXPIRY_FILTER } from "../../../replica/addon/engine-types.ts";
import { keysOfPage } from "../../../replica/addon/feed-layout.ts";
import { andThen, type MaybePromise, type Page } from "../../../replica/addon/pages.ts";
import { expiryFieldOf } from "../../cache/committed.ts";
import type { FeedReply, PresentRead } from "../../protocol/requests.ts";

/** The engine's functions that a page needs. */
export type PresentEngine = Pick<
  NativeEngine,
  "currentRecords" | "currentRecordsWithin" | "tryFindRecord" | "fetchRecord" | "findRecord"
>;

/** Reads a page from the local replica, including the expired keys that are not deleted yet. */
export function readRecords(
  engine: PresentEngine,
  group: number,
  { from, maxBytes, within }: PresentRead,
  waits: boolean,
): Page {
  if (within === undefined)
    return engine.currentRecords(group, from, NO_EXPIRY_FILTER, maxBytes, waits);
  const [lower, upper] = [Buffer.from(within.lower, "latin1"), Buffer.from(within.upper, "latin1")];
  return engine.currentRecordsWithin(group, from, lower, upper, maxBytes, waits);
}

/** Reads a page without the leader. Refuses one with keys that had expired by the log's time. */
export function readPresentLocally(
  engine: PresentEngine & Pick<NativeEngine, "shardSummary">,
  group: number,
  read: PresentRead,
): MaybePromise<FeedReply> {
  const time = engine.shardSummary(group)?.time ?? 0;
  return andThen<Buffer | null, FeedReply>(readRecords(engine, group, read, false), (bytes) => {
    if (bytes === null) return { type: "feed", bytes };
    return andThen<number[], FeedReply>(expiryFields(engine, group, bytes, false), (fields) => {
      return { type: "feed", bytes: expiredAt(time, fields).length > 0 ? null : bytes };
    });
  });
}

/** Looks up the expiry field of each key of a page. A key that is gone by now may have expired. */
export function expiryFields(
  engine: PresentEngine,
  group: number,
  page: Uint8Array,
  waits: boolean,
): MaybePromise<number[]> {
  const keys = keysOfPage(page);
  const fields: number[] = [];
  const fieldOf = (record: Uint8Array | null) => (record === null ? -1 : expiryFieldOf(record));
  const proceed = (): MaybePromise<number[]> => {
    while (fields.length < keys.length) {
      const key = keys[fields.length] as Uint8Array;
      const record = waits ? engine.findRecord(group, key) : engine.tryFindRecord(group, key);
      if (record === false) {
        return engine.fetchRecord(group, key).then((outcome) => {
          if (outcome === "stuck") throw new Error("the disk has stalled");
          fields.push(fieldOf(engine.findRecord(group, key)));
          return proceed();
        });
      }
      fields.push(fieldOf(record));
    }
    return fields;
  };
  return proceed();
}

/** The positions of the expired keys. The field of a key with an earlier alarm exceeds any time. */
export function expiredAt(time: number, fields: readonly number[]): number[] {
  return [...fields.keys()].filter((at) => fields[at] !== 0 && (fields[at] as number) <= time);
}
