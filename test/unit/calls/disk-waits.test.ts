import { expect, test, vi } from "vitest";
import { encodeValue } from "../../../ts/base/codec/value.ts";
import { DEFAULT_CALL } from "../../../ts/calls/call.ts";
import { queryReplica } from "../../../ts/calls/read/read-server.ts";
import { runToCompletion, SHORT } from "./network.ts";
import { cluster, GROUP, read, STALE } from "./read-cluster.ts";

test("a read that waited for the disk is answered by the current leader", async () => {
  const { one, two, three } = cluster();
  const fetches: (() => void)[] = [];
  three.host.replica(GROUP)!.machine.queryFromMemory = () =>
    new Promise((done) => fetches.push(() => done(undefined)));
  const afterFetching = async (meanwhile?: () => void) => {
    const reads = [read(one), read(three)];
    await expect.poll(() => fetches.length, { interval: 1 }).toBe(2);
    meanwhile?.();
    for (const fetched of fetches.splice(0)) fetched();
    return Promise.all(reads);
  };
  expect(await afterFetching()).toEqual(["new", "new"]);
  const answers = await afterFetching(() => {
    three.follow(GROUP, 2);
    two.apply(GROUP, { argument: "newer" });
    two.lead(GROUP);
  });
  expect(answers).toEqual(["newer", "newer"]);
});

test("a read times out if the disk does not respond", async () => {
  const { three } = cluster();
  three.host.replica(GROUP)!.machine.queryFromMemory = () => new Promise(() => undefined);
  three.stopTime();
  await expect(runToCompletion(read(three, "value", SHORT))).rejects.toMatchObject({
    code: "TIMEOUT",
  });
});

test.each([
  ["never answers", new Promise<never>(() => undefined)],
  ["is known to be stuck", Promise.resolve("stuck" as const)],
])("reads abandon a disk that %s once another node leads", async (_, coming) => {
  const { one, two, three } = cluster();
  const asked = vi.fn(() => coming);
  three.host.replica(GROUP)!.machine.queryFromMemory = asked;
  const reads = [read(one, "value", DEFAULT_CALL), read(three, "value", DEFAULT_CALL)];
  await expect.poll(() => asked.mock.calls.length).toBeGreaterThan(1);
  three.follow(GROUP, 2);
  two.apply(GROUP, { argument: "newer" });
  two.lead(GROUP);
  reads.push(read(three, "value", STALE));
  expect(await Promise.all(reads)).toEqual(["newer", "newer", "newer"]);
});

test("a background read's result is used unless the replica has diverged meanwhile", async () => {
  const { one, three } = cluster();
  const replica = three.host.replica(GROUP)!;
  replica.machine.queryFromMemory = async () => ({ result: "page" });
  expect([await read(one), await read(three)]).toEqual(["page", "page"]);
  replica.machine.queryFromMemory = async () => {
    vi.spyOn(replica, "whole", "get").mockReturnValue(false);
    return { result: "wrong" };
  };
  expect(await queryReplica(three.host, replica, encodeValue(0), false)).toBeUndefined();
});
