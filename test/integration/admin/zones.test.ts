/** The warning that the cluster's quorum depends on one zone. */
import { expect, it } from "vitest";
import { zoneWarnings } from "../../../ts/admin/status/zones.ts";
import { Fleet } from "../../unit/cluster/placement/harness.ts";

it.each([
  ["aaabc", [expect.stringContaining("lose its quorum without zone a")]],
  ["aabc", []],
  ["aaabbc", []],
  ["aaabb", []],
])("nodes in the zones %s", (zones, warnings) => {
  const { state } = Fleet.of(...[...zones].map((zone, at): [number, string] => [at + 1, zone]));
  expect(zoneWarnings(state)).toEqual(warnings);
});
