/** What members allow a client to do, checked below `connect()`, which attempts nothing else. */
import { inspect } from "node:util";
import { expect, it, onTestFinished, vi } from "vitest";
import { Writer, writeKey } from "../../../../ts/base/codec/index.ts";
import { SHORT_TEXT, TAG } from "../../../../ts/base/codec/tags.ts";
import { encodeValue } from "../../../../ts/base/codec/value.ts";
import { OWN_CALL } from "../../../../ts/calls/call.ts";
import { READ_CALL, READ_KIND } from "../../../../ts/calls/read/read-rpc.ts";
import { FOR_HOSTS, groupRoute, setRecordHash } from "../../../../ts/calls/write/requests.ts";
import { peerTlsConfig } from "../../../../ts/cluster/membership/peer-security.ts";
import { FLEET_GROUP } from "../../../../ts/cluster/placement/state.ts";
import { resolveNodeOptions } from "../../../../ts/config/options/node-options.ts";
import { openStore } from "../../../../ts/index.ts";
import { Core } from "../../../../ts/node/core/core.ts";
import { openEngine } from "../../../../ts/replica/addon/engine.ts";
import { RECORD } from "../../../../ts/replica/addon/frames.ts";
import { shardCommand, shardRead } from "../../../../ts/shard/protocol/requests.ts";
import { startCluster } from "../support/cluster.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";

const SECRET = "q3JtVxk0p7SWcE1uY9aZbR5nHf2LmD8o";
const CLIENT_SECRET = "Zk81hTnw+0sV/yQ4eB6rXcJ7mUg3PaLd=";
const TIMEOUT_MS = 30_000;

async function openClient({ events }: Core, secret: string | undefined): Promise<Core> {
  const settings = resolveNodeOptions({ dataDir: ":memory:", secret, logger: null }, {});
  const client = await Core.openAlone("", settings, events, [], (options, onEvents) =>
    openEngine({ ...options, role: "client" }, onEvents),
  );
  onTestFinished(() => client.close());
  await client.engine.startDialing(await peerTlsConfig(settings));
  return client;
}

function placeOf({ engine }: Core, key: string) {
  const writer = new Writer();
  writeKey(writer, key);
  return engine.hashKey(1, writer.copy())!;
}

async function start() {
  const { nodes, addresses } = await startCluster(1, {
    secret: SECRET,
    clientSecret: CLIENT_SECRET,
  });
  const [node, address] = [nodes[0]!, addresses[0]!];
  await node.kv.init();
  await node.kv.openKeyspace("counts", counterModule, null, { maxShards: 1 });
  const member = coreOf(node);
  const shard = [...member.host.all()].find(({ native }) => native !== null)!.group;
  const client = await openClient(member, CLIENT_SECRET);
  await client.engine.setCluster(member.engine.identity().cluster);
  client.engine.setNodeAddress(member.nodeId, address);
  for (const group of [FLEET_GROUP, shard])
    await client.engine.setRemoteMembers(group, [{ node: member.nodeId, address }]);
  const call = (type: string, fields = {}) =>
    client.calls.call(member.nodeId, { type, ...fields }, TIMEOUT_MS);
  await expect.poll(() => call(READ_CALL, { reads: [] }), { timeout: TIMEOUT_MS }).toEqual([]);
  return { node, address, member, client, shard, call };
}

it("a member calls a client on its connection, and learns of its departure", async () => {
  const { member, client } = await start();
  client.calls.handle("who", (_, caller) => caller.node);
  const push = () => member.calls.call(client.nodeId, { type: "who" }, TIMEOUT_MS);
  expect(await push()).toBe(member.nodeId);
  const gone = new Promise((resolve) => member.calls.onClientGone(resolve));
  await client.close();
  expect(await gone).toBe(client.nodeId);
  await expectCode(push, "NO_LEADER");
  expect(member.engine.silentNodes()).toEqual([]);
});

it("a client may call only handlers that admit clients", async () => {
  const { member, call } = await start();
  member.calls.handle("members", () => 1);
  member.calls.handle("joiners", () => 1, { fromAnyone: true });
  member.calls.handle("clients", (_, caller) => caller.isMember, { fromClients: true });
  for (const type of ["members", "joiners"])
    await expect(call(type)).rejects.toThrow("are for nodes of this cluster");
  expect(await call("clients")).toBe(false);
});

it("a client may read only shard data, and subscribe only itself", async () => {
  const { member, client, shard, call } = await start();
  const read = (group: number, request: object) =>
    call(READ_CALL, { reads: [[group, READ_KIND.stale, encodeValue(request)]] });
  const query = shardRead.answer("key", 0, 0, null);
  expect(await read(shard, { ...query, waiting: client.nodeId })).toHaveLength(1);
  for (const [group, request] of [
    [shard, { ...query, waiting: member.nodeId }],
    [shard, shardRead.chunk(1, 0, 100)],
    [FLEET_GROUP, shardRead.status()],
  ] as const) {
    await expect(read(group, request)).rejects.toThrow("a client may only read");
  }
});

it("a client may not send transfer steps, restores, replica checks or fleet commands", async () => {
  const { member, client, shard } = await start();
  const range = { start: 0, end: 100 };
  expect(await client.command(shard, shardCommand.allWithin(null, range))).toMatchObject({
    type: "covered",
  });
  for (const command of [
    shardCommand.begin(9, range, 99),
    shardCommand.place(new Uint8Array(0), true),
  ])
    await expect(client.command(shard, command)).rejects.toThrow("only members");
  await expect(client.client.command(groupRoute(shard), FOR_HOSTS, {})).rejects.toThrow(
    "only members",
  );

  const command = { type: "confirmRemoved", group: 99, node: member.nodeId };
  await member.command(FLEET_GROUP, command);
  await expect(
    client.command(FLEET_GROUP, command, { ...OWN_CALL, timeout: 1_000, retry: 0 }),
  ).rejects.toThrow();
});

it("a client may neither command nor query an application's consensus group", async () => {
  const { node, address, member, client, call } = await start();
  const module = {
    init: () => 0,
    command: (count: number): [number, number] => [count + 1, count + 1],
    query: (count: number) => count,
  };
  await node.fleet.addConsensusGroup("settings", 1, { module });
  expect(await node.fleet.command("settings", null)).toBe(1);
  const { id } = member.group("settings")!;
  await client.engine.setRemoteMembers(id, [{ node: member.nodeId, address }]);
  await expect(client.command(id, null)).rejects.toThrow("only members");
  // A group passes the whole request to its query function, whatever its shape.
  const reads = [[id, READ_KIND.stale, encodeValue(shardRead.status())]];
  await expect(call(READ_CALL, { reads })).rejects.toThrow("a client may only read");
  expect(await node.fleet.query("settings", null)).toBe(1);
});

it("a client's command is refused unless it carries the hash of its key", async () => {
  const { node, member, client, shard } = await start();
  const { hash, fingerprint } = placeOf(member, "key");
  const submit = client.engine.submit.bind(client.engine);
  const sendWith = (sentHash: number, sentFingerprint: number, timeout: number) => {
    vi.spyOn(client.engine, "submit").mockImplementation((frame, length, base) => {
      setRecordHash(frame, sentHash, sentFingerprint);
      return submit(frame, length, base);
    });
    const call = { ...OWN_CALL, timeout, retry: 0 };
    return client.client.command(groupRoute(shard), "key", "add", call);
  };
  await expect(sendWith(hash ^ 1, fingerprint, 1_000)).rejects.toThrow();
  await expect(sendWith(hash, (fingerprint ^ 1) >>> 0, 1_000)).rejects.toThrow();
  expect(await sendWith(hash, fingerprint, TIMEOUT_MS)).toBe(1);
  expect(await node.kv.command("counts", "key", "add")).toBe(2);
});

it("a client's command is refused unless its key is in the canonical encoding", async () => {
  const { node, member, client } = await start();
  const store = await openStore({ kv: node.kv });
  await store.set("first", 0);
  const { group } = [...member.host.all()].find(({ name }) => name === "store_0")!;
  const address = (await node.fleet.admin.nodes())[0]!.address!;
  await client.engine.setRemoteMembers(group, [{ node: member.nodeId, address }]);
  const submit = client.engine.submit.bind(client.engine);
  /** Writes a key of four bytes, and sends `key` in its place. */
  const sendWith = (key: number[], timeout: number) => {
    const { hash, fingerprint } = member.engine.hashKey(2, Uint8Array.from(key))!;
    vi.spyOn(client.engine, "submit").mockImplementation((original, length, base) => {
      const frame = Uint8Array.from(original.subarray(0, length));
      frame.set(key, RECORD.headerBytes);
      setRecordHash(frame, hash, fingerprint);
      return submit(frame, length, base);
    });
    const call = { ...OWN_CALL, timeout, retry: 0 };
    const [command, put] = [
      { type: "set", value: 1 },
      { value: 1, ifAbsent: false, ttl: undefined },
    ];
    return client.client.command(groupRoute(group), "key", command, call, undefined, put);
  };
  const malformed = [
    [TAG.object, 1, 2, 3],
    [SHORT_TEXT | 9, 97, 98, 99],
    [SHORT_TEXT | 2, 97, 98, 99],
    [TAG.latin1, 2, 97, 98],
  ];
  for (const key of malformed) await expect(sendWith(key, 300)).rejects.toThrow();
  expect(await sendWith([TAG.array, 2, 1, 2], TIMEOUT_MS)).toBe(true);
  const keys: unknown[] = [];
  for await (const key of store.keys()) keys.push(key);
  expect(keys.map(String).sort()).toEqual(["1,2", "first"]);
});

it("a query cannot make the leader cache a key under another hash", async () => {
  const { node, member, shard, call } = await start();
  await node.kv.command("counts", "key", "add");
  const { hash, fingerprint } = placeOf(member, "key");
  const read = async (sentHash: number) => {
    const request = encodeValue(shardRead.answer("key", sentHash, fingerprint, "get"));
    return inspect(await call(READ_CALL, { reads: [[shard, READ_KIND.stale, request]] }), false, 9);
  };
  // Empties the leader's cache.
  member.host.replica(shard)!.native!.giveUp(new Error("a test"));
  expect(await read(hash ^ 1)).toContain("does not match");
  expect(await read(hash)).not.toContain("does not match");
});

it.each([
  ["wrong", SECRET, CLIENT_SECRET],
  ["missing", SECRET, undefined],
  ["superfluous", undefined, SECRET],
])("a %s secret is distinguished from an unreachable member", async (_, secret, given) => {
  const { nodes, addresses } = await startCluster(1, { secret });
  const client = await openClient(coreOf(nodes[0]!), given);
  const call = () => client.calls.callAddress(addresses[0]!, { type: READ_CALL }, TIMEOUT_MS);
  await expect(call()).rejects.toMatchObject({
    code: "INVALID_OPTION",
    cause: { code: "CREDENTIALS_REFUSED" },
  });
  await nodes[0]!.close();
  await expectCode(call, "NO_LEADER");
});

it("clientSecret needs a different secret, and cannot be read back", () => {
  const listen = "127.0.0.1:0";
  const environment = { RAFT_KV_CLIENT_SECRET: `${CLIENT_SECRET}, ${CLIENT_SECRET}2` };
  for (const secret of [undefined, [SECRET, CLIENT_SECRET]])
    expect(() => resolveNodeOptions({ listen, secret }, environment)).toThrow("a different secret");
  const settings = resolveNodeOptions({ listen, secret: SECRET }, environment);
  expect(settings.clientSecret?.count).toBe(2);
  expect(inspect(settings, { depth: null })).not.toContain(CLIENT_SECRET);
});
