import { expect, it, vi } from "vitest";
import type { ValuePerKey } from "../../../ts/shard/module/module.ts";
import { type StatusReply, shardCommand, shardRead } from "../../../ts/shard/protocol/requests.ts";
import { END, Group } from "./harness.ts";

const LIMIT = 50;
vi.mock("../../../ts/base/limits.ts", async (original) => ({
  ...(await original<object>()),
  TOMBSTONES_MAX: 50,
}));

const KV: ValuePerKey = {
  command: (_previous, _size, _key, arg) => ["ok", 1, arg, arg === undefined ? 0 : 1],
  query: (value) => [value, 1],
};

it("a sender aborts a transfer when it has too many tombstones", () => {
  const group = new Group(1, KV, { start: 0, end: END });
  group.tell(shardCommand.begin(3, { start: 0, end: END }, 2));
  const status = () => (group.read(shardRead.status()) as StatusReply).status.type;
  for (let number = 0; number <= LIMIT; number++) {
    expect(status()).toBe("copying");
    // Recreating a key removes its tombstone.
    group.run("again", 1);
    group.run("again", undefined);
    group.run("again", 1);
    group.run(`key-${number}`, 1);
    group.run(`key-${number}`, undefined);
  }
  expect(status()).toBe("serving");
  expect(group.tell(shardCommand.handOver(3))).toEqual({ type: "over", outcome: "aborted" });
  expect(group.state).toMatchObject({ keys: 1, size: 1 });
  expect(group.state.table.count).toBe(1);
});
