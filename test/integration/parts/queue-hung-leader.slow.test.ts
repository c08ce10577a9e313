/** Idle workers notice that the leader at which they wait has hung. */
import { expect, it, vi } from "vitest";
import { Queries } from "../../../ts/calls/read/queries.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import type { KeyspaceResolver } from "../../../ts/node/api/keyspace-resolver.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import type { QueueStore } from "../../../ts/parts/queue/store.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { coreOf } from "../node/support/internals.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

it("runs a job on a client after the leader's event loop has hung", async () => {
  const { nodes, seeds } = await startMembers(3);
  const queues = await Promise.all(nodes.map(({ kv }) => openQueue<string>("jobs", { kv })));
  const client = await newClient(seeds);
  const remote = await openQueue<string>("jobs", { kv: client.kv });
  const { store } = remote as unknown as { store: QueueStore };
  using waits = vi.spyOn(Queries.prototype, "awaiting");
  const ran: string[] = [];
  remote.work(({ data }) => void ran.push(data));
  await eventually("the worker is idle", async () => {
    const before = waits.mock.calls.length;
    await sleep(1_200);
    return waits.mock.calls.length === before;
  });
  const { group } = coreOf(nodes[0]!).engine.hashKey(
    (store.keyspace as unknown as { resolver: KeyspaceResolver }).resolver.find().number,
    new Uint8Array(1),
  )!;
  const leaderOf = () => nodes.findIndex((node) => coreOf(node).host.replica(group!)?.leading);
  await expect.poll(leaderOf).not.toBe(-1);
  const hung = leaderOf();
  // The engine keeps running, but the host handles none of its events.
  const { host, engine } = coreOf(nodes[hung]!);
  const held: Uint8Array[] = [];
  const receive = vi.spyOn(host, "receive").mockImplementation((events) => {
    held.push(events);
    engine.hold();
  });
  try {
    const other = (hung + 1) % 3;
    // The engine hands over only when the host has an event to handle.
    void coreOf(nodes[other]!)
      .calls.call(coreOf(nodes[hung]!).nodeId, { type: "read" }, 1_000)
      .catch(() => {});
    const isReplaced = (node: RaftKVNode, at: number) =>
      at !== hung && coreOf(node).host.replica(group!)?.leading;
    await expect.poll(() => nodes.some(isReplaced)).toBe(true);
    await queues[other]!.add("after the hang");
    await expect.poll(() => ran).toEqual(["after the hang"]);
  } finally {
    receive.mockRestore();
    for (const events of held) host.receive(events, true);
  }
});
