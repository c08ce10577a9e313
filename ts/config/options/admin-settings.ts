/** Admin server settings and defaults. */

/** The admin server's listening address and credentials. */
export interface AdminSettings {
  readonly host: string;
  /** 0 picks a free port. */
  readonly port: number;
  /** The bearer token for full access. */
  readonly token: string | undefined;
  /** A generated `token` is saved for the node's user, and `/metrics` does not need it. */
  readonly isTokenGenerated?: boolean;
  /** The bearer token for read-only access. */
  readonly readToken: string | undefined;
  /** The bearer token for access to keys and values only. */
  readonly dataToken?: string | undefined;
  /** In PEM format. Full access requires a client certificate signed by `ca`. */
  readonly tls: { readonly ca: string; readonly cert: string; readonly key: string } | undefined;
}

/** The admin server's default port. */
export const ADMIN_PORT_DEFAULT = 4480;
/** The dashboard's default port. A node may run both servers. */
export const DASHBOARD_PORT_DEFAULT = 4481;

/** Splits a valid `host:port`, and removes the brackets of an IPv6 address. */
export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const colon = address.lastIndexOf(":");
  const host = address.slice(0, colon).replace(/^\[|\]$/g, "");
  return { host, port: Number(address.slice(colon + 1)) };
}

/** Whether the host is reachable only from this machine. */
export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || /^127(\.\d{1,3}){3}$/.test(host);
}
