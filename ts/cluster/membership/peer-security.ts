/** TLS credentials for peer connections, and warnings about unsafe configurations. */

import { LogDeduplicator } from "../../config/logging/rate-limit.ts";
import { isLoopback, splitAddress } from "../../config/options/admin-settings.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import type { ListenOptions } from "../../replica/addon/engine-types.ts";
import { certificateExpiryWarning, findCertificateProblem } from "../../replica/addon/pem.ts";

/** Interval between certificate expiry checks. */
export const CERTIFICATE_CHECK_MS = 600_000;
/** Interval between repeated certificate expiry warnings. */
const CERTIFICATE_WARN_AGAIN_MS = 86_400_000;

type Credentials = Pick<NodeSettings, "secret" | "clientSecret" | "roles" | "tls">;

/** The engine's mutual TLS configuration. Empty if peers are not authenticated. */
export async function peerTlsConfig({
  secret,
  clientSecret,
  roles = [],
  tls,
}: Credentials): Promise<Pick<ListenOptions, "tls" | "roles">> {
  if (secret !== undefined && (clientSecret !== undefined || roles.length > 0)) {
    const ofRoles = roles.map((role) => role.secret);
    return { tls: await secret.certificatesAdmitting(clientSecret, ofRoles), roles };
  }
  if (secret !== undefined) return { tls: await secret.certificates() };
  // Copy each field explicitly: a spread would omit the key.
  return tls === undefined ? {} : { tls: { ca: tls.ca, cert: tls.cert, key: tls.key } };
}

/**
 * Warns about an unauthenticated port, an invalid certificate, or an advertised
 * address that peers cannot dial.
 */
export function peerPortWarnings(
  settings: Credentials & Pick<NodeSettings, "listen" | "advertise" | "isInOpenCluster">,
): readonly string[] {
  return [...authenticationWarnings(settings), ...addressWarnings(settings.advertise)];
}

/** Periodically warns about an expiring certificate. Returns a function that stops the timer. */
export function watchCertificate(
  { tls }: Credentials,
  warn: (message: string) => void,
): () => void {
  if (tls === undefined) return () => {};
  const deduplicator = new LogDeduplicator(CERTIFICATE_WARN_AGAIN_MS);
  const timer = setInterval(() => {
    for (const warning of certificateWarnings(tls.cert))
      if (deduplicator.isDue(warning)) warn(warning);
  }, CERTIFICATE_CHECK_MS).unref();
  return () => clearInterval(timer);
}

function certificateWarnings(pem: string): readonly string[] {
  const problem = findCertificateProblem(pem, ["serverAuth", "clientAuth"]);
  if (problem !== undefined) return [`other nodes refuse this one (tls.cert): ${problem}`];
  const end = certificateExpiryWarning(pem);
  return end === undefined ? [] : [`other nodes will refuse this one (tls.cert): ${end}`];
}

/** A wildcard address is only a warning, because it works between nodes on one machine. */
function addressWarnings(advertise: string | undefined): readonly string[] {
  if (advertise === undefined || !/^(0\.0\.0\.0|\[[0:]+\]):/.test(advertise)) return [];
  return [
    `nodes on other machines cannot reach this one at ${advertise}: give advertise ` +
      "(RAFT_KV_ADVERTISE) the name or address that they know this machine by",
  ];
}

function authenticationWarnings(
  settings: Credentials & Pick<NodeSettings, "listen" | "isInOpenCluster">,
): readonly string[] {
  const { listen, secret, tls } = settings;
  if (listen === undefined || secret !== undefined) return [];
  if (tls !== undefined) return certificateWarnings(tls.cert);
  if (settings.isInOpenCluster) {
    return [
      `every user of this machine can read and modify all data at ${listen}, because this cluster ` +
        "runs without authentication: stop all nodes, and restart them with the same secret " +
        "(RAFT_KV_SECRET), or with insecure: false (RAFT_KV_INSECURE=false) to admit only this user",
    ];
  }
  if (isLoopback(splitAddress(listen).host)) return [];
  return [
    `anyone who can reach ${listen} can join this cluster, and read and modify all data: give all ` +
      "nodes the same secret (RAFT_KV_SECRET), or certificates (the option tls)",
  ];
}
