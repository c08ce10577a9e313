/** The load that a leader derives from the reports of other processes. */
import { expect, test } from "vitest";
import { ReportedLoad } from "../../../ts/node/keyspaces/reported-load.ts";

const newLoad = () => new ReportedLoad((group) => (group === 7 ? 2 : undefined));

test("two reports that fall into one interval do not double its load", () => {
  const load = newLoad();
  const report = { spanMs: 1_000, shards: [[7, 80, 10]] };
  load.add(report, 1);
  load.add(report, 999);
  expect([1_000, 2_000, 3_000].map((now) => load.take(now).get(7))).toEqual([110, 90, undefined]);
});

test("short intervals get equal shares", () => {
  const load = newLoad();
  load.add({ spanMs: 1_000, shards: [[7, 100, 0]] }, 0);
  expect([50, 100, 150].map((now) => load.take(now).get(7))).toEqual([5, 5, 5]);
});

test("malformed reports, and those about other nodes' shards, add nothing", () => {
  const load = newLoad();
  load.add({ shards: "many" }, 0);
  const shards = [null, [8, 5, 5], [7, -1, Number.NaN], [7, "9", Number.POSITIVE_INFINITY]];
  load.add({ spanMs: Number.POSITIVE_INFINITY, shards }, 0);
  expect([...load.take(60_000)]).toEqual([[7, 0]]);
});
