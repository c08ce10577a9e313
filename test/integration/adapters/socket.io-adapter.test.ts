/** Several socket.io servers acting as one, with real clients. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { Server } from "socket.io";
import { io as connect, type Socket } from "socket.io-client";
import { afterEach, expect, it, onTestFinished, vi } from "vitest";
import {
  openSocketAdapter,
  type SocketAdapterOptions,
  type SocketAdapters,
} from "../../../ts/adapters/socket.io-adapter.ts";
import type { TestCluster, TestNode } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { onSharedCluster } from "../node/support/shared-cluster.ts";
import { eventually } from "../node/support/waiting.ts";

const HEARTBEATS: SocketAdapterOptions = { heartbeatInterval: 200, heartbeatTimeout: 1_500 };

/** A node, its server and one connected client. */
interface App {
  readonly node: TestNode;
  readonly server: Server;
  readonly client: Socket;
  /** The payloads of the events that the client received. */
  readonly received: unknown[];
}

type Apps = [App, App, App];

let cluster: TestCluster;
let keyspace: string;
let apps: Apps;

onSharedCluster(async (shared, name) => {
  [cluster, keyspace] = [shared, name];
  apps = (await Promise.all(cluster.nodes.map(start))) as Apps;
  await waitForPeers(apps);
});

afterEach(async () => {
  for (const { client } of apps) client.disconnect();
  await Promise.all(apps.map(({ server }) => server.close()));
});

async function start(node: TestNode): Promise<App> {
  const adapter = await openSocketAdapter(keyspace, { kv: node.kv, ...HEARTBEATS });
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter });
  server.on("connection", (socket) => void socket.join(node.name));
  const url = `http://127.0.0.1:${(http.address() as AddressInfo).port}`;
  const client = connect(url, { transports: ["websocket"] });
  const received: unknown[] = [];
  client.on("news", (...news) => received.push(...news));
  await once(client as never, "connect");
  return { node, server, client, received };
}

/** Waits until each server counts exactly these servers. */
async function waitForPeers(all: readonly App[]): Promise<void> {
  for (const { server } of all) {
    const { adapter } = server.of("/");
    await eventually("all are known", async () => (await adapter.serverCount()) === all.length);
  }
}

function waitForEvents(all: readonly App[], count: number): Promise<unknown> {
  return eventually("news", () => all.every(({ received }) => received.length >= count));
}

it("broadcasts in order to clients and rooms on all processes", async () => {
  const [a, b, c] = apps;
  const numbers = Array.from({ length: 500 }, (_, at) => at);
  for (const number of numbers) a.server.emit("news", number);
  await waitForEvents(apps, 500);
  for (const { received } of apps) expect(received.splice(0)).toEqual(numbers);

  a.server.in([b.node.name, c.node.name]).socketsJoin("room");
  a.server.to("room").emit("news", "for two");
  a.server.in(b.node.name).socketsLeave("room");
  a.server.to("room").emit("news", "for one");
  a.server.except("room").emit("news", "for the others");
  await waitForEvents([b, c], 2);
  expect(a.received).toEqual(["for the others"]);
  expect(b.received).toEqual(["for two", "for the others"]);
  expect(c.received).toEqual(["for two", "for one"]);
});

it("delivers identical payloads to local and remote clients", async () => {
  const news = [
    ...[new Date(0), { toJSON: () => "made by toJSON" }, [undefined, null], "text", Number.NaN],
    ...[{ bytes: Buffer.from("abc"), none: undefined }, new Uint8Array([1, 2]).buffer],
  ];
  apps[1].server.emit("news", ...news);
  await waitForEvents(apps, news.length);
  const [a, b, c] = apps;
  expect(b.received).toEqual([
    ...["1970-01-01T00:00:00.000Z", "made by toJSON", [null, null], "text", null],
    ...[{ bytes: Buffer.from("abc") }, Buffer.from([1, 2])],
  ]);
  expect([a.received, c.received]).toEqual([b.received, b.received]);
});

it("collects acknowledgements from all clients and servers", async () => {
  const [a, b, c] = apps;
  for (const { client, server, node } of apps) {
    client.on("question", (answer) => answer(node.name));
    server.on("question", (number, answer) => answer([number, node.name]));
  }
  const names = apps.map(({ node }) => node.name).sort();
  const answers = await a.server.timeout(10_000).emitWithAck("question");
  expect(answers.sort()).toEqual(names);
  const others = await a.server.serverSideEmitWithAck("question", 7);
  expect(others.sort()).toEqual([b.node.name, c.node.name].sort().map((name) => [7, name]));

  const sockets = await a.server.fetchSockets();
  expect(sockets.map(({ id }) => id).sort()).toEqual(apps.map(({ client }) => client.id).sort());
  a.server.in(c.node.name).disconnectSockets();
  await eventually("c's client is gone", () => c.client.disconnected);
  expect(await b.server.fetchSockets()).toHaveLength(2);
});

it("survives a process crash and a server shutdown", async () => {
  const [dead, ...rest] = apps;
  const [left, right] = rest;
  dead.client.disconnect();
  await cluster.kill(dead.node);
  left.server.emit("news", "still there");
  await waitForEvents(rest, 1);
  await waitForPeers(rest);
  expect(await left.server.fetchSockets()).toHaveLength(2);
  await right.server.close();
  await waitForPeers([left]);
});

it("reaches local clients during a partition and all clients after it", async () => {
  const [alone, ...rest] = apps;
  cluster.partition(
    [alone.node],
    rest.map(({ node }) => node),
  );
  alone.server.emit("news", "alone");
  await waitForEvents([alone], 1);
  rest[0].server.emit("news", "together");
  await waitForEvents(rest, 1);
  await waitForPeers(rest);
  cluster.heal();
  await waitForPeers(apps);
  rest[1].server.emit("news", "all");
  await eventually("all hear it", () => apps.every(({ received }) => received.includes("all")));
});

it("rejects invalid options", async () => {
  const [{ node }] = apps;
  const { kv } = node;
  for (const options of [
    ...[{ heartbeat: 1 }, { heartbeatInterval: 0 }, { heartbeatInterval: 10_000 }],
    ...[{ heartbeatTimeout: "1s" }, { heartbeatTimeout: 5_000 }],
  ]) {
    const wrong = { kv, ...options } as SocketAdapterOptions;
    await expectCode(() => openSocketAdapter(keyspace, wrong), "INVALID_OPTION");
  }
  const adapter = await openSocketAdapter(keyspace, { kv });
  expect(() => new Server({ adapter, connectionStateRecovery: {} })).toThrow(
    expect.objectContaining({ code: "INVALID_OPTION" }),
  );
});

it("uses defaults for undefined options", async () => {
  const [{ node }] = apps;
  const options = { kv: node.kv, heartbeatInterval: undefined, heartbeatTimeout: undefined };
  expect(await openSocketAdapter(keyspace, options)).toBeTypeOf("function");
});

it("warns once when the send buffer overflows and sends later messages", async () => {
  const [a, b] = apps;
  const warned = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  onTestFinished(() => warned.mockRestore());
  const tooMuch = new Uint8Array(65 * 2 ** 20);
  for (let left = 2; left > 0; left--) a.server.serverSideEmit("much", tooMuch);
  a.server.emit("news", "later");
  await waitForEvents([b], 1);
  expect(warned.mock.calls).toEqual([[expect.stringContaining("More messages wait"), "RaftKV"]]);
});

it("discovers peers when socket.io does not call init (up to 4.8.1)", async () => {
  const adapters = apps.map(({ server }) => {
    const adapterOf = server.adapter() as unknown as SocketAdapters;
    return adapterOf(Object.create(server.of("/"), { name: { value: "/early" } }));
  });
  for (const adapter of adapters)
    await eventually("all are known", async () => (await adapter.serverCount()) === 3);
  await Promise.all(adapters.map((adapter) => adapter.close()));
});
