/** The time that queries see. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";

const times: ValuePerKey<number, string, null, number, null, number> = {
  command: (_before, _size, _key, _argument, { now }) => [now, 1, now, 1],
  query: (_value, _size, _key, _argument, { now }) => [now, 1],
};

it("a query's time never precedes an earlier command's, even if the clock is set back", async () => {
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("times", times, null, { maxShards: 1 });
  const commanded = await keyspace.command("a", null);
  const { now } = Date;
  const clock = vi.spyOn(Date, "now").mockImplementation(() => now() - 3_600_000);
  onTestFinished(() => clock.mockRestore());
  expect(await keyspace.query("a", null)).toBeGreaterThanOrEqual(commanded);
});
