/** Answers requests by the areas of this service, and those of an orchestrator by itself. */
import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { RaftFleet, RaftKVError } from "raft-kv";

/** What an area is asked. */
export interface Asked {
  /** What follows in the path: "home" in /counts/home. */
  readonly name: string;
  /** What was sent as JSON, and `undefined` if nothing was. */
  readonly body: unknown;
  readonly request: IncomingMessage;
  /** For a status other than 200, and for headers. */
  readonly response: ServerResponse;
}

/** A part of this service. */
export interface Area {
  /** What it answers as JSON, by method and the first part of the path: "GET /counts". */
  readonly routes: Readonly<Record<string, (asked: Asked) => unknown>>;
  /** Whether a request may be answered at all, by whatever area. */
  admits?(request: IncomingMessage, response: ServerResponse): Promise<boolean>;
  /** Ends what runs in the background. */
  close?(): Promise<void>;
}

/** A request that makes no sense. */
export class BadRequest extends Error {}

/** What an error of raft-kv means to a client, by what can be done about it. */
const STATUS = { retry: 503, reopen: 503, fix: 400, report: 500 } as const;
const BODY_LENGTH_MAX = 100_000;

/** Listens from now on. Until there are areas it tells an orchestrator to wait, and everybody else. */
export async function listen(areas: readonly Area[], host: string, port: number): Promise<Server> {
  const server = createServer(async (request, response) => {
    if (!server.listening) response.setHeader("connection", "close");
    try {
      send(response, await answer(areas, request, response));
    } catch (error) {
      // What is left of its body would stand before the next request.
      if (!request.complete) response.setHeader("connection", "close");
      response.statusCode = statusOf(error);
      if (response.statusCode === 500) console.error(error);
      send(response, { error: response.statusCode === 500 ? "failed" : (error as Error).message });
    }
  });
  server.listen(port, host);
  await once(server, "listening");
  return server;
}

async function answer(
  areas: readonly Area[],
  request: IncomingMessage,
  response: ServerResponse,
): Promise<unknown> {
  const [, first, name = ""] = /^\/([^/?]*)\/?([^/?]*)/.exec(request.url ?? "") ?? [];
  if (first === "livez") return { alive: true };
  if (first === "readyz" || areas.length === 0) {
    const { ready, reasons } = await RaftFleet.readiness();
    const isReady = ready && areas.length > 0;
    response.statusCode = isReady ? 200 : 503;
    return { ready: isReady, reasons };
  }
  for (const area of areas) {
    if ((await area.admits?.(request, response)) !== false) continue;
    response.statusCode = 429;
    return { error: "too many requests" };
  }
  const route = `${request.method} /${first}`;
  const area = areas.find(({ routes }) => Object.hasOwn(routes, route));
  if (area === undefined) {
    response.statusCode = 404;
    return { error: `there is no ${route}` };
  }
  const body = await bodyOf(request);
  return area.routes[route]?.({ name: decoded(name), body, request, response });
}

function decoded(name: string): string {
  try {
    return decodeURIComponent(name);
  } catch {
    throw new BadRequest("the path cannot be read");
  }
}

async function bodyOf(request: IncomingMessage): Promise<unknown> {
  let text = "";
  for await (const part of request.setEncoding("utf8")) {
    text += part;
    if (text.length > BODY_LENGTH_MAX) throw new BadRequest("the body is too long");
  }
  try {
    return text === "" ? undefined : JSON.parse(text);
  } catch {
    throw new BadRequest("the body is no JSON");
  }
}

function statusOf(error: unknown): number {
  if (error instanceof BadRequest) return 400;
  return error instanceof RaftKVError ? STATUS[error.action] : 500;
}

function send(response: ServerResponse, body: unknown): void {
  response.setHeader("content-type", "application/json");
  response.end(`${JSON.stringify(body ?? null)}\n`);
}
