/** Idle connections to the admin server time out and do not block other clients. */
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { afterEach, expect, test } from "vitest";
import type { Route } from "../../../ts/admin/http/route.ts";
import {
  ADMIN_CONNECTIONS_MAX,
  ADMIN_IDLE_MS,
  ADMIN_REQUESTS_AT_ONCE_MAX,
  AdminServer,
} from "../../../ts/admin/http/server.ts";
import { eventually } from "../node/support/waiting.ts";
import { clientTls, SERVER_TLS } from "./support/requests.ts";

const opened: { close(): unknown }[] = [];

const untilGone = (signal: AbortSignal): Promise<unknown> =>
  new Promise((resolve) => signal.addEventListener("abort", resolve));

afterEach(async () => {
  for (const one of opened.splice(0)) await one.close();
});

const routes: readonly Route[] = [
  { method: "GET", path: "/livez", access: "anybody", answer: () => ({ json: "live" }) },
  { method: "POST", path: "/v1/status", access: "readers", answer: () => ({ json: {} }) },
  {
    ...{ method: "GET", path: "/drain", access: "operators" },
    answer: async ({ signal }) => {
      await untilGone(signal);
      return { json: null };
    },
  },
  {
    ...{ method: "GET", path: "/stream", access: "readers" },
    answer: ({ signal }) => ({
      type: "text/event-stream",
      stream: async (send) => {
        await send("begun");
        await untilGone(signal);
      },
    }),
  },
];

async function listen(withTls: boolean): Promise<{ server: AdminServer; port: number }> {
  const pem = (path: string) => readFileSync(path, "utf8");
  const { ca, cert, key } = SERVER_TLS as { ca: string; cert: string; key: string };
  const tls = withTls ? { ca: pem(ca), cert: pem(cert), key: pem(key) } : undefined;
  const none = { token: undefined, readToken: undefined };
  const server = await AdminServer.listen({ host: "127.0.0.1", port: 0, ...none, tls }, routes);
  opened.push(server);
  return { server, port: Number(server.address.split(":")[1]) };
}

/** Opens a connection, optionally sends data, and reports when it closes. */
function open(
  port: number,
  said = "",
  withTls = false,
): { socket: Socket; ended: Promise<number> } {
  const begun = performance.now();
  const options = { host: "127.0.0.1", port };
  const socket = withTls
    ? connectTls({ ...options, ...clientTls("cluster-node") })
    : connect(options);
  opened.push({ close: () => socket.destroy() });
  socket.on("error", () => undefined);
  if (said !== "") socket.write(said);
  socket.resume();
  const ended = new Promise<number>((resolve) => {
    socket.once("close", () => resolve(performance.now() - begun));
  });
  return { socket, ended };
}

const HOST = "Host: 127.0.0.1\r\n";
const PROBE = `GET /livez HTTP/1.1\r\n${HOST}Connection: close\r\n\r\n`;
const HALF = `POST /v1/status HTTP/1.1\r\n${HOST}Content-Type: application/json\r\n`;

/** The response to a health probe. */
async function probe(port: number, withTls: boolean): Promise<string> {
  const { socket, ended } = open(port, PROBE, withTls);
  let text = "";
  socket.on("data", (part) => {
    text += part;
  });
  await ended;
  return text;
}

test("an idle connection times out at every stage of a request", async () => {
  const [plain, secure] = [await listen(false), await listen(true)];
  const times = await Promise.all([
    open(plain.port).ended,
    open(plain.port, HALF).ended,
    open(plain.port, `${HALF}Content-Length: 9\r\n\r\n{`).ended,
    // Idle before and after the TLS handshake.
    open(secure.port).ended,
    open(secure.port, "", true).ended,
    open(secure.port, `${HALF}Content-Length: 9\r\n\r\n{`, true).ended,
  ]);
  for (const time of times) {
    expect(time).toBeGreaterThan(ADMIN_IDLE_MS - 100);
    expect(time).toBeLessThan(ADMIN_IDLE_MS + 3_000);
  }
});

test.each([false, true])("idle connections do not block probes (TLS: %s)", async (withTls) => {
  const { server, port } = await listen(withTls);
  const stream = open(port, `GET /stream HTTP/1.1\r\n${HOST}\r\n`, withTls);
  let streamed = "";
  stream.socket.on("data", (part) => {
    streamed += part;
  });
  await eventually("the stream", () => streamed.includes("begun"));
  const silent = Array.from({ length: 2 * ADMIN_CONNECTIONS_MAX }, () => open(port));
  await eventually("all of them", () => silent.every(({ socket }) => !socket.connecting));
  expect(await probe(port, withTls)).toContain("200 OK");
  const left = () => silent.filter(({ socket }) => !socket.destroyed).length;
  await eventually("the first ones ended", () => left() < ADMIN_CONNECTIONS_MAX);
  // A connection with an active request is not evicted.
  expect(stream.socket.destroyed).toBe(false);
  const begun = performance.now();
  await server.close();
  expect(performance.now() - begun).toBeLessThan(2_000);
  await Promise.all([stream.ended, ...silent.map(({ ended }) => ended)]);
});

test("slow requests do not block probes", async () => {
  const { port } = await listen(false);
  const drain = `GET /drain HTTP/1.1\r\n${HOST}Connection: close\r\n\r\n`;
  const waiting = Array.from({ length: ADMIN_REQUESTS_AT_ONCE_MAX }, () => open(port, drain));
  await eventually("as many as may be", async () => {
    const { socket, ended } = open(port, drain);
    let text = "";
    socket.on("data", (part) => {
      text += part;
    });
    setTimeout(() => socket.destroy(), 200);
    await ended;
    return text.includes("OVERLOADED");
  });
  expect(await probe(port, false)).toContain("200 OK");
  expect(waiting.every(({ socket }) => !socket.destroyed)).toBe(true);
});
