/** The dashboard's page and its stream as routes of the admin server. */
import { readFile } from "node:fs/promises";
import { RaftKVError } from "../../base/errors.ts";
import type { AdminResponse, Route, SendPart } from "../http/route.ts";

/** Forbids external resources and inline scripts. */
export const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "connect-src 'self'",
  "img-src 'self' data:",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
].join("; ");

/** Asset locations when running from the bundle and from source. */
const FOLDERS = ["./dashboard/", "../../../dist/dashboard/"];

const ASSETS = [
  { path: "/dashboard", file: "index.html", type: "text/html" },
  { path: "/dashboard/app.js", file: "app.js", type: "text/javascript" },
  { path: "/dashboard/style.css", file: "style.css", type: "text/css" },
] as const;

/** Sends a stream's messages until it ends. */
export type RunStream = (send: SendPart) => Promise<void>;

/** The source of the event stream. */
export interface StreamSource {
  /** Opens a stream that ends with the signal. A thrown error becomes the HTTP response. */
  open(signal: AbortSignal): RunStream | Promise<RunStream>;
}

/** The static assets contain no data and are public. The stream requires read access. */
export function dashboardRoutes(source: StreamSource): Route[] {
  const pages = ASSETS.map(
    ({ path, file, type }): Route => ({
      method: "GET",
      path,
      access: "anybody",
      answer: () => asset(file, type),
    }),
  );
  const root: Route = {
    method: "GET",
    path: "/",
    access: "anybody",
    answer: () => asset("index.html", "text/html"),
  };
  // The page's links are relative to `/dashboard`. So is this one, for a proxy that adds a prefix.
  const withSlash: Route = {
    method: "GET",
    path: "/dashboard/",
    access: "anybody",
    answer: () => ({
      status: 308,
      type: "text/plain",
      text: "",
      headers: { location: "../dashboard" },
    }),
  };
  const stream: Route = {
    method: "GET",
    path: "/dashboard/stream",
    access: "readers",
    answer: async ({ signal }) => ({
      type: "text/event-stream",
      stream: await source.open(signal),
    }),
  };
  return [root, withSlash, ...pages, stream];
}

async function asset(file: string, type: string): Promise<AdminResponse> {
  for (const folder of FOLDERS) {
    const text = await readFile(new URL(folder + file, import.meta.url), "utf8").catch(() => null);
    if (text === null) continue;
    const headers = { "content-security-policy": CONTENT_SECURITY_POLICY };
    return { type: `${type}; charset=utf-8`, text, headers };
  }
  const message = `the dashboard's ${file} was not found beside raft-kv's files; was raft-kv bundled?`;
  throw new RaftKVError("NOT_FOUND", message);
}
