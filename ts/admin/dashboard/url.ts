/** Builds the dashboard link. */
import { hostname } from "node:os";
import type { AdminSettings } from "../../config/options/admin-settings.ts";

/** Wildcard addresses. */
const ANY = /^(0\.0\.0\.0|\[::\]):/;

/** The page's URL. The token goes in the fragment, which browsers do not send. */
export function dashboardUrl(address: string, { token, readToken, tls }: AdminSettings): string {
  const reached = address.replace(ANY, `${hostname()}:`);
  // Links get shared, so prefer the least privileged token.
  const given = readToken ?? token;
  const part = given === undefined ? "" : `#token=${encodeURIComponent(given)}`;
  return `${tls === undefined ? "http" : "https"}://${reached}/dashboard${part}`;
}
