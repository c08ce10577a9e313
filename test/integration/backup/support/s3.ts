/** Points this process at an S3 server, directly or through a proxy that injects faults. */
import { once } from "node:events";
import { createServer, type IncomingMessage, request } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, beforeEach, onTestFinished, vi } from "vitest";
import { type Minio, startMinio } from "./minio.ts";

/** Sets variables, also for child processes, until the test ends. */
export function useEnvironment(environment: Readonly<Record<string, string>>): void {
  for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
}

/** Runs one MinIO for the file, and points the `AWS_*` variables at it in every test. */
export function useMinio(): () => Minio {
  let minio: Minio;
  beforeAll(async () => {
    minio = await startMinio();
  });
  beforeEach(() => useEnvironment(minio.environment));
  afterAll(() => minio?.stop());
  return () => minio;
}

/** What the proxy does with a request. */
export type Fault =
  /** Answers as MinIO does when its disk is full. */
  | "full"
  /** Never answers. */
  | "stall"
  /** Drops the connection before the server sees the request. */
  | "cut"
  /** Lets the server carry out the request, and drops the connection. */
  | "lose reply"
  /** Forwards half of the reply's body, and drops the connection. */
  | "cut reply"
  /** Forwards half of the reply's body, and nothing more. */
  | "stall reply"
  /** Forwards one byte of the reply's body each second. */
  | "trickle reply";

/** Chooses the fault for a request, given as `METHOD /bucket/key?query`. It may also delay it. */
export type FaultRule = (request: string) => Fault | undefined | Promise<Fault | undefined>;

/** Starts a proxy for the duration of the test, and returns its endpoint. */
export async function startFaultyProxy(endpoint: string, rule: FaultRule): Promise<string> {
  const server = createServer(async (incoming, response) => {
    const { method, url, headers } = incoming;
    const fault = await rule(`${method} ${url}`);
    if (fault === "stall") return;
    if (fault === "full") {
      const error = "<Code>XMinioStorageFull</Code><Message>The drive is full.</Message>";
      return void incoming
        .resume()
        .on("end", () => response.writeHead(507).end(`<Error>${error}</Error>`));
    }
    if (fault === "cut") return void response.destroy();
    const answer = async (reply: IncomingMessage) => {
      const body = Buffer.concat(await reply.toArray());
      if (fault === "lose reply") return void response.destroy();
      response.writeHead(reply.statusCode as number, reply.headers);
      if (fault === undefined) return void response.end(body);
      if (fault === "trickle reply") {
        let at = 0;
        const timer = setInterval(() => response.write(body.subarray(at, ++at)), 1_000);
        return void response.on("close", () => clearInterval(timer));
      }
      const half = body.subarray(0, body.length >> 1);
      response.write(half, () => fault === "cut reply" && response.destroy());
    };
    const drop = () => void response.destroy();
    const forwarded = request(endpoint, { method, path: url, headers, agent: false });
    forwarded.on("response", (reply) => answer(reply).catch(drop)).on("error", drop);
    response.on("close", () => forwarded.destroy());
    incoming.pipe(forwarded);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
