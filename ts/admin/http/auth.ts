/**
 * Authentication and authorization for the admin server. It also blocks other sites from using a
 * local browser: a loopback server requires a loopback Host header (DNS rebinding), a POST must be
 * JSON (which forces a CORS preflight), any Origin must be this server, and no CORS headers are
 * sent.
 */
import { createHash, timingSafeEqual } from "node:crypto";
import type { IncomingMessage } from "node:http";
import type { TLSSocket } from "node:tls";
import { unquote } from "../../base/environment.ts";
import { RaftKVError } from "../../base/errors.ts";
import type { Role } from "../../base/roles.ts";
import { type AdminSettings, isLoopback } from "../../config/options/admin-settings.ts";
import { tokenFile } from "../../config/options/generated-credentials.ts";
import type { RoleSettings } from "../../config/options/role-options.ts";
import type { Access, Route } from "./route.ts";

/**
 * Rejects an unauthorized request. If its token is a role's secret, it returns the role, and the
 * caller must check its rights. @throws `ACCESS_DENIED`
 */
export function checkAccess(
  request: IncomingMessage,
  route: Route | undefined,
  settings: AdminSettings,
  roles: readonly RoleSettings[] = [],
): Role | undefined {
  const { host, origin } = request.headers;
  if (isLoopback(settings.host) && !isLoopback(hostName(host ?? ""))) {
    throw denied("the Host header does not name this machine; connect to 127.0.0.1 or localhost");
  }
  if (origin !== undefined && !isOwnOrigin(origin, host)) {
    throw denied("cross-origin requests are not allowed");
  }
  const access = route?.access ?? "operators";
  if (access === "anybody" || (settings.isTokenGenerated && route?.path === "/metrics")) return;
  const token = unquote(bearerToken(request) ?? "");
  const role = roles.find(({ secret }) => secret.includes(token));
  if (role !== undefined) return role;
  const problem = denialReason(request, access, settings);
  if (problem === null) return;
  if (!settings.isTokenGenerated) throw denied(problem);
  const { localAddress = "", localPort = 0 } = request.socket;
  throw denied(
    `${problem}. The node generated it in .raft-kv/${tokenFile(localAddress, localPort)} under its ` +
      "RAFT_KV_HOME, or else its user's home directory. The CLI finds it if it runs as that user " +
      "with the same RAFT_KV_HOME. To choose a token, set admin.token",
  );
}

function bearerToken({ headers }: IncomingMessage): string | undefined {
  return /^Bearer +(\S+)$/i.exec(headers.authorization ?? "")?.[1];
}

/** Returns `null` if the request has the required access. */
function denialReason(
  request: IncomingMessage,
  access: Access,
  { token, readToken, dataToken, tls }: AdminSettings,
): string | null {
  const given = bearerToken(request);
  const hasReadToken = matchesToken(given, readToken);
  if (hasReadToken && access === "readers") return null;
  if (matchesToken(given, dataToken)) {
    return access === "data"
      ? null
      : "the data token allows only get, query, command, keys, watch, index reads and queue operations";
  }
  if (tls !== undefined && !hasCertificate(request)) {
    if (hasReadToken)
      return "this token is for monitoring only; this request requires a client certificate";
    const alternative = access === "data" ? "data" : "read-only";
    return `present a client certificate signed by the server's CA, or the ${alternative} token`;
  }
  // If limited access needs a token, full access must not be open.
  const isGuarded =
    token !== undefined || ((readToken ?? dataToken) !== undefined && tls === undefined);
  if (!isGuarded || matchesToken(given, token)) return null;
  if (!hasReadToken)
    return "the token is missing or wrong: send it as `Authorization: Bearer TOKEN`";
  if (access === "data" && dataToken !== undefined) {
    return "this token is for monitoring only; this request requires the data token";
  }
  return token === undefined
    ? "this server is for monitoring only: no admin token is configured"
    : "this token is for monitoring only; this request requires the admin token";
}

/**
 * Whether the client presented a valid certificate. `authorized` alone is not enough: it is also
 * true for a resumed TLS session that began without one.
 */
function hasCertificate({ socket }: IncomingMessage): boolean {
  const { authorized } = socket as TLSSocket;
  return authorized && (socket as TLSSocket).getPeerX509Certificate() !== undefined;
}

/** Requires a JSON content type. @throws `INVALID_ARGUMENT` */
export function checkContentType(request: IncomingMessage): void {
  const type = (request.headers["content-type"] ?? "").split(";", 1)[0]?.trim().toLowerCase();
  if (type === "application/json") return;
  const message = "a POST must have the header `Content-Type: application/json`";
  throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}

function hostName(host: string): string {
  const bracketed = /^\[([^\]]+)\]/.exec(host)?.[1];
  return bracketed ?? host.split(":", 1)[0] ?? "";
}

function isOwnOrigin(origin: string, host: string | undefined): boolean {
  return host !== undefined && (origin === `http://${host}` || origin === `https://${host}`);
}

/** Compares in constant time, using digests so that the lengths are equal. */
function matchesToken(given: string | undefined, token: string | undefined): boolean {
  if (given === undefined || token === undefined) return false;
  // A client may read its token from the same environment file as the node, quotes included.
  const digest = (text: string) => createHash("sha256").update(unquote(text)).digest();
  return timingSafeEqual(digest(given), digest(token));
}

function denied(message: string): RaftKVError {
  return new RaftKVError("ACCESS_DENIED", message, { outcome: "not applied" });
}
