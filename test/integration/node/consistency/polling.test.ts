/**
 * An application may poll or retry any call in a tight loop. Calls must therefore yield to the
 * event loop, or the awaited change could never arrive.
 */
import { expect, it, onTestFinished, vi } from "vitest";
import { YIELD_AFTER_MS } from "../../../../ts/base/flow/scheduler.ts";
import { KEYS_PAGE } from "../../../../ts/base/limits.ts";
import { RaftKVError } from "../../../../ts/index.ts";
import { KeyPages } from "../../../../ts/node/keyspaces/key-pages.ts";
import { openLocks, openPresence } from "../../../../ts/parts/index.ts";
import { counterModule, registerModule } from "../support/modules.ts";
import { newNode, openNode } from "../support/nodes.ts";

/** Loops check this deadline themselves, because a starved event loop runs no timers. */
const LOOP_MS_MAX = 3000;

/** Returns the names of the calls that starve timers when repeated in a loop. */
async function starvingCalls(calls: Record<string, () => Promise<unknown>>): Promise<string[]> {
  const names: string[] = [];
  for (const [name, call] of Object.entries(calls)) {
    let turned = false;
    setTimeout(() => {
      turned = true;
    }, 1);
    const end = performance.now() + LOOP_MS_MAX;
    while (!turned && performance.now() < end) {
      await call().catch((error) => expect(error).toBeInstanceOf(RaftKVError));
    }
    if (!turned) names.push(name);
    // Let a starved timer fire.
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
  return names;
}

it("a command completes while other callers poll for its effect", async () => {
  const { kv } = await openNode();
  const keyspace = await kv.registerKeyspace("k", counterModule, null, { maxShards: 1 });
  const changed = keyspace.command("key", "add");
  const client = async () => {
    const end = performance.now() + LOOP_MS_MAX;
    let answer = await keyspace.query("key", "get");
    while (answer !== 1 && performance.now() < end) answer = await keyspace.query("key", "get");
    return answer;
  };
  const answers = await Promise.all(Array.from({ length: 100 }, client));
  expect(answers).toEqual(answers.map(() => 1));
  await changed;
});

it("calls repeated in a loop yield to the event loop, whether they succeed or fail", async () => {
  const { kv, fleet } = await openNode();
  const keyspace = await kv.registerKeyspace("k", counterModule, null, { maxShards: 1 });
  await fleet.addConsensusGroup("g", 1, { module: registerModule });
  await keyspace.command("key", "add");
  const signal = AbortSignal.abort();
  const calls: Record<string, () => Promise<unknown>> = {
    query: () => keyspace.query("key", "get"),
    "stale query": () => keyspace.query("key", "get", { consistency: "stale" }),
    "query of a missing key": () => keyspace.query("missing", "get"),
    "query of a missing keyspace": () => kv.query("missing", "key", "get"),
    "command of a missing keyspace": () => kv.command("missing", "key", "add"),
    "command without a key": () => kv.command("k", undefined as unknown as string, "add"),
    "command that was aborted": () => keyspace.command("key", "add", { signal }),
    listKeyspaces: () => kv.listKeyspaces(),
    getKeyspacePolicy: () => kv.getKeyspacePolicy("k"),
    init: () => kv.init(),
    keys: async () => {
      for await (const key of keyspace.keys()) expect(key).toBe("key");
    },
    "watch of initial values": async () => {
      for await (const _change of keyspace.watch({ present: true })) break;
    },
    "admin.keyspaces": () => fleet.admin.keyspaces(),
    "admin.get": () => fleet.admin.get("k", "key"),
    "admin.shards of a missing keyspace": () => fleet.admin.shards("missing"),
    activeNodes: () => fleet.activeNodes(),
    nodeName: () => fleet.nodeName(),
    unreachableNodes: () => fleet.unreachableNodes(),
    consensusGroups: () => fleet.consensusGroups(),
    whereisLeader: () => fleet.whereisLeader("g"),
    metrics: () => fleet.metrics(),
    readiness: () => fleet.readiness(),
    "query of a group": () => fleet.query("g", "read"),
    "query of this node's replica": () => fleet.queryNonLeader("g", "read"),
    "query of a missing group": () => fleet.query("missing", "read"),
    "command of a missing group": () => fleet.command("missing", { write: 1 }),
  };
  expect(await starvingCalls(calls)).toEqual([]);
});

it("setup calls retried in a loop yield to the event loop", async () => {
  const { kv, fleet } = await openNode();
  const server = await fleet.adminServer({ port: 0 });
  onTestFinished(() => server.close());
  const taken = { port: Number(server.address.split(":")[1]) };
  const inactive = newNode();
  await kv.bindKeyspace("k", counterModule);
  const calls = {
    "activate with a port that is taken": () => inactive.fleet.activate("zone", { admin: taken }),
    "activate of an active node": () => fleet.activate("zone"),
    close: () => inactive.close(),
    "close of the fleet": () => inactive.fleet.close(),
    deactivate: () => inactive.fleet.deactivate(),
    addConsensusGroup: () => inactive.fleet.addConsensusGroup("g", 1, { module: registerModule }),
    removeConsensusGroup: () => fleet.removeConsensusGroup("missing"),
    setConsensusGroupOptions: () => fleet.setConsensusGroupOptions("missing", { replicas: 1 }),
    bindGroupModule: () => inactive.fleet.bindGroupModule("g", registerModule),
    bindKeyspace: () => kv.bindKeyspace("k", counterModule),
    "bindKeyspace too early": () => inactive.kv.bindKeyspace("k", counterModule),
    adminServer: () => fleet.adminServer(taken),
    dashboard: () => fleet.dashboard(taken),
    recoverGroups: () => fleet.recoverGroups({ lostNodes: ["node-x"], acceptDataLoss: true }),
    "admin.recover": () => inactive.fleet.admin.recover({ lostNodes: [], acceptDataLoss: true }),
  };
  expect(await starvingCalls(calls)).toEqual([]);
});

it("watches and waits restarted in a loop yield to the event loop", async () => {
  const node = await openNode();
  const { kv } = node;
  const keyspace = await kv.registerKeyspace("k", counterModule, null, { maxShards: 1 });
  const [rooms, locks] = [await openPresence("rooms", { kv }), await openLocks("locks", { kv })];
  await keyspace.command("key", "add");
  await rooms.join("room", "somebody", {});
  const first = async (changes: AsyncIterable<unknown>) => {
    for await (const _change of changes) break;
  };
  const begun = keyspace.watch({ present: true });
  await first(begun);
  const from = begun.token;
  const watches = {
    watch: async () => first(keyspace.watch({ from })),
    "watch of a room": () => first(rooms.watch("room")),
  };
  const signal = AbortSignal.abort();
  await rooms.watch("room").next();
  const ofOpenNode = await starvingCalls({
    "watch that was aborted": () => first(keyspace.watch({ signal })),
    "watch of a room that was aborted": () => first(rooms.watch("room", { signal })),
    "watch of a room that is watched": watches["watch of a room"],
    "wait for a lock that was aborted": () => locks.acquire("key", { signal }),
  });
  expect.soft(ofOpenNode).toEqual([]);
  await kv.deregisterKeyspace("k");
  expect.soft(await starvingCalls({ watch: watches.watch })).toEqual([]);
  await node.close();
  expect(await starvingCalls(watches)).toEqual([]);
  expect(() => keyspace.watch({ from })).toThrow(expect.objectContaining({ code: "NOT_ACTIVE" }));
});

it("a scan over many keys yields to the event loop", async () => {
  const { kv } = await openNode();
  const keyspace = await kv.registerKeyspace("k", counterModule, null, { maxShards: 1 });
  const count = 10 * KEYS_PAGE;
  await Promise.all(Array.from({ length: count }, (_, key) => keyspace.command(key, "add")));
  const { from } = KeyPages.prototype;
  using pages = vi.spyOn(KeyPages.prototype, "from");
  // Return all keys in a single page.
  pages.mockImplementation(function (this: KeyPages, entry, hash) {
    return from.call(this, entry, hash, count);
  });
  for (const walk of [keyspace.keys(), keyspace.watch({ present: true })]) {
    let [met, metAtTurn] = [0, count];
    for await (const _key of walk) {
      if (++met === count) break;
      if (met % KEYS_PAGE !== 1) continue;
      setImmediate(() => {
        metAtTurn = Math.min(metAtTurn, met);
      });
      // Simulate very many keys. Block repeatedly, because the scan may resume first in a turn.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * YIELD_AFTER_MS);
    }
    expect(metAtTurn).toBeLessThan(count);
  }
});

it("commands complete while a caller retries an OVERLOADED command in a loop", async () => {
  const { kv } = await openNode();
  const keyspace = await kv.registerKeyspace("k", counterModule, null, { maxShards: 1 });
  const many = Array.from({ length: 250_001 }, () => keyspace.command("key", "add"));
  const settled = Promise.allSettled(many);
  const end = performance.now() + LOOP_MS_MAX * 5;
  let last: unknown = "refused";
  while (last === "refused" && performance.now() < end) {
    last = await keyspace.command("other", "add").catch((error: RaftKVError) => {
      expect(error.code).toBe("OVERLOADED");
      return "refused";
    });
  }
  expect(last).toBe(1);
  await settled;
});
