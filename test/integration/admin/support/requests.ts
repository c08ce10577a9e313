/** Helpers that start a node with an admin server and send requests to it. */
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { request as tlsRequest } from "node:https";
import { join } from "node:path";
import type { TLSSocket } from "node:tls";
import { findAdminToken } from "../../../../ts/config/options/generated-credentials.ts";
import type { AdminOptions, RaftKVNode } from "../../../../ts/index.ts";
import { Connection } from "../../../../ts/tools/cli/connection.ts";
import { RemoteCluster } from "../../../../ts/tools/cli/remote.ts";
import { mapModule } from "../../node/support/modules.ts";
import { newNode } from "../../node/support/nodes.ts";

const CERTIFICATES = join(import.meta.dirname, "../../node/support/certificates");
/** The admin token and the read-only token. */
export const TOKEN = "a-token-that-is-long-enough";
export const READ_TOKEN = "one-that-lets-look-only";

const pem = (name: string): string => join(CERTIFICATES, name);

/** The option `tls` of a server. */
export const SERVER_TLS: Required<AdminOptions>["tls"] = {
  ca: pem("cluster-ca.pem"),
  cert: pem("cluster-node.pem"),
  key: pem("cluster-node.key"),
};

/** The CLI's backup client for a node. */
export function remoteOf({ adminAddress }: RaftKVNode["fleet"]): RemoteCluster {
  const [host, port] = (adminAddress as string).split(":") as [string, string];
  const settings = { host, port: Number(port), token: undefined, tls: undefined };
  return new RemoteCluster(new Connection(settings));
}

/** Client TLS options: the trusted CA and an optional client certificate. */
export function clientTls(
  name?: "cluster-node" | "stranger-node",
): Readonly<Record<string, unknown>> {
  const own = name && {
    cert: readFileSync(pem(`${name}.pem`)),
    key: readFileSync(pem(`${name}.key`)),
  };
  return { ca: readFileSync(pem("cluster-ca.pem")), checkServerIdentity: () => undefined, ...own };
}

/** A response. */
export interface TestResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  readonly text: string;
  readonly json: () => Record<string, unknown> & { error: Record<string, unknown> };
}

/** A request. */
export interface TestRequest {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Buffer;
  readonly tls?: Readonly<Record<string, unknown>>;
  /** Receives the response's socket. */
  readonly seen?: (socket: TLSSocket) => void;
}

/** An active node with a keyspace. */
export async function openWith(admin: AdminOptions): Promise<RaftKVNode> {
  const node = newNode({ admin: { port: 0, ...admin } });
  await node.fleet.activate("zone");
  await node.kv.init();
  await node.kv.registerKeyspace("kv", mapModule, null, { maxShards: 2 });
  return node;
}

/** The header with a server's generated token, if it has one. */
export function generatedAuthorization(address: string): { authorization?: string } {
  const [host = "", port] = address.split(":");
  const found = findAdminToken(host, Number(port));
  return found === undefined ? {} : { authorization: `Bearer ${found.token}` };
}

/**
 * Sends a request with Node's own client, which lets a test state any header. Like the CLI, it
 * sends the server's generated token by default.
 */
export function sendRequest(
  to: RaftKVNode | string,
  path: string,
  asked: TestRequest = {},
): Promise<TestResponse> {
  const { method = "GET", headers = {}, body, tls, seen } = asked;
  const address = typeof to === "string" ? to : (to.fleet.adminAddress as string);
  const [host, port] = address.split(":");
  const all = { ...generatedAuthorization(address), ...headers };
  const options = { host, port, path, method, headers: all, ...tls };
  return new Promise((resolve, reject) => {
    const send = (tls === undefined ? request : tlsRequest)(options, (response) => {
      seen?.(response.socket as TLSSocket);
      let text = "";
      response.setEncoding("utf8").on("data", (part) => {
        text += part;
      });
      response.on("end", () => {
        const { statusCode = 0, headers: given } = response;
        resolve({ status: statusCode, headers: given, text, json: () => JSON.parse(text) });
      });
    });
    send.on("error", reject);
    send.end(body);
  });
}

/** Posts JSON, or a raw string. */
export function post(
  to: RaftKVNode | string,
  path: string,
  body: unknown,
  headers = {},
): Promise<TestResponse> {
  const text = typeof body === "string" ? body : JSON.stringify(body);
  const all = { "content-type": "application/json", ...headers };
  return sendRequest(to, path, { method: "POST", headers: all, body: text });
}
