/** `raft-kv dashboard`: serves the page locally and proxies its requests to a node. */
import { disabledDataRoutes, forbidden } from "../../../admin/dashboard/data-routes.ts";
import { dashboardRoutes, type RunStream } from "../../../admin/dashboard/routes.ts";
import { DATA_PATHS } from "../../../admin/dashboard/types.ts";
import { dashboardUrl } from "../../../admin/dashboard/url.ts";
import type { AdminRequest, AdminResponse, Route } from "../../../admin/http/route.ts";
import { AdminServer } from "../../../admin/http/server.ts";
import type { Json } from "../../../admin/types.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { generateToken } from "../../../config/options/admin-options.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";
import { CallFailed, type Connection } from "../connection.ts";
import { waitForShutdown } from "../signals.ts";
import { readStatus } from "./status.ts";

export const dashboard: CliCommand = {
  name: "dashboard",
  parameters: "",
  summary: "serve the live web dashboard",
  details:
    "Serves the dashboard on this machine until Ctrl-C, connecting to the node at " +
    "--connect with the given token and certificates. The printed link contains a separate " +
    "token, so other users of this machine cannot view the page. Whoever has the link can browse " +
    "keys and manage queues if the given credentials allow it.",
  options: {
    port: { type: "string", help: "N: the port to listen on (default any free port)" },
    "no-data": { type: "boolean", help: "show no keys or jobs, and allow no changes" },
  },
  async run({ server, screen, json, options }) {
    const port = portOf(options.port);
    // Report connection errors here instead of in the browser.
    await readStatus(server).catch((error: unknown) => {
      // The page says what such a node is waiting for, and goes live with it.
      if (!(error instanceof CallFailed && error.code === "NOT_ACTIVE")) throw error;
    });
    const token = generateToken();
    const settings = { host: "127.0.0.1", port, token, readToken: undefined, tls: undefined };
    const page = await listen(settings, [
      ...dashboardRoutes({ open: (signal) => proxyStream(server, signal) }),
      ...(options["no-data"] === true
        ? disabledDataRoutes("run `npx raft-kv dashboard` without --no-data")
        : proxiedDataRoutes(server)),
    ]);
    const url = dashboardUrl(page.address, settings);
    if (json) screen.json({ url });
    else {
      screen.line(url);
      screen.line(screen.paint("Open this link in a browser. Press Ctrl-C to stop.", "dim"));
    }
    await waitForShutdown();
    await page.close();
    return EXIT.good;
  },
};

function portOf(given: string | boolean | undefined): number {
  const port = Number(given ?? 0);
  if (/^\d+$/.test(String(given ?? 0)) && port <= 65_535) return port;
  throw new UsageError("--port takes a number from 0 to 65535");
}

type Settings = Parameters<typeof AdminServer.listen>[0];

async function listen(settings: Settings, routes: readonly Route[]): Promise<AdminServer> {
  try {
    return await AdminServer.listen(settings, routes);
  } catch (error) {
    if (!(error instanceof RaftKVError)) throw error;
    throw new CallFailed(error.code, error.message, error.action);
  }
}

/** Forwards only the page's own routes. The node checks this command's credentials for each. */
function proxiedDataRoutes(server: Connection): Route[] {
  return Object.values(DATA_PATHS).map((path) => ({
    method: "POST",
    path,
    access: "data",
    answer: (request) => proxyCall(server, path, request),
  }));
}

async function proxyCall(
  server: Connection,
  path: string,
  { body, signal }: AdminRequest,
): Promise<AdminResponse> {
  try {
    return { json: await server.post<Json>(path, body, signal) };
  } catch (error) {
    if (!(error instanceof CallFailed)) throw error;
    const { code, message, action } = error;
    const outcome = error.outcome ?? (code === "NO_ANSWER" ? "unknown" : null);
    if (code === "ACCESS_DENIED") {
      return forbidden(`the node refused the credentials of \`raft-kv dashboard\`: ${message}`);
    }
    return {
      status: action === "fix" ? 400 : 502,
      json: { error: { code, message, action, outcome } },
    };
  }
}

async function proxyStream(server: Connection, signal: AbortSignal): Promise<RunStream> {
  let parts: AsyncIterable<string>;
  try {
    parts = await server.stream("/dashboard/stream", signal);
  } catch (error) {
    // Always make the page retry. A 401 would prompt for the page's token, not the node's.
    const reason = error instanceof CallFailed ? error.message.split(". ", 1)[0] : undefined;
    throw new RaftKVError("NOT_ACTIVE", reason ?? "the node is unreachable", { cause: error });
  }
  return async (send) => {
    for await (const part of parts) await send(part);
  };
}
