/**
 * Normalizes and validates user-supplied PEM.
 * Messages never quote the PEM, apart from a certificate's subject and dates.
 */
import { X509Certificate } from "node:crypto";
import { legacyHookDecode } from "@exodus/bytes/encoding-browser.js";
import { unquote } from "../../base/environment.ts";

const BEGIN = "-----BEGIN ";
/** What a mark becomes in text that was decoded as Latin-1. OpenSSL would skip that block. */
const GARBLED_BEGIN = /[^\0-\x7f]-----BEGIN /;

/** The encodings that `normalizePem` reads, for messages. */
export const PEM_ENCODINGS = "UTF-8, or UTF-16 with a byte order mark";

/** A block, whatever whitespace separates its lines, with its indentation and line break. */
const BLOCK =
  /^[ \t]*(-----BEGIN [A-Z0-9 ]+-----)([\w+/=\s]+)(-----END [A-Z0-9 ]+-----)[ \t\r]*\n?/gm;
const ADJACENT_BLOCKS = /-----[ \t]*(?=-----BEGIN )/g;
const ESCAPED_LINE_BREAK = /(?:\\r)?\\n/g;

const CERTIFICATES = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** Warn during this last fraction of a certificate's validity. Renewal tools act earlier. */
const EXPIRY_WARNING_FRACTION = 0.2;
/** The longest warning period, in milliseconds: two weeks. */
const EXPIRY_WARNING_MS_MAX = 14 * 86_400_000;

/** Extended key usage OIDs, by their OpenSSL names. */
const USAGE_OIDS = { serverAuth: "1.3.6.1.5.5.7.3.1", clientAuth: "1.3.6.1.5.5.7.3.2" } as const;
type KeyUsage = keyof typeof USAGE_OIDS;

/**
 * Extracts PEM from a string or file contents. Returns `undefined` if there is none, as for a file
 * path or text in another encoding. Normalizes quotes, indentation, and line breaks written as `\n`
 * or spaces.
 */
export function normalizePem(value: string | Uint8Array): string | undefined {
  const text = typeof value === "string" ? value : legacyHookDecode(value);
  // Concatenated files have a byte order mark before each block.
  const plain = text.replaceAll("\ufeff", "");
  if (!plain.includes(BEGIN) || GARBLED_BEGIN.test(plain)) return undefined;
  return unquote(plain)
    .replace(ESCAPED_LINE_BREAK, "\n")
    .replace(ADJACENT_BLOCKS, "-----\n")
    .replace(BLOCK, (_block, begin: string, body: string, end: string) =>
      [begin, ...body.trim().split(/\s+/), end, ""].join("\n"),
    );
}

/**
 * Describes why a certificate chain is not currently valid for these usages. Returns `undefined` if
 * it is valid or cannot be parsed. A certificate that lists no usages permits all of them.
 */
export function findCertificateProblem(
  pem: string,
  needed: readonly KeyUsage[],
): string | undefined {
  const [leaf, ...issuers] = parseCertificates(pem);
  if (leaf === undefined) return undefined;
  return (
    firstProblem([leaf], (each) => checkUsages(each, needed)) ??
    firstProblem([leaf, ...issuers], checkValidityPeriod)
  );
}

/** Returns a warning if a certificate in the chain expires soon. */
export function certificateExpiryWarning(pem: string): string | undefined {
  return firstProblem(parseCertificates(pem), ({ validFrom, validTo }) => {
    const [from, to] = [new Date(validFrom), new Date(validTo)];
    const warningMs = Math.min(
      EXPIRY_WARNING_FRACTION * (to.getTime() - from.getTime()),
      EXPIRY_WARNING_MS_MAX,
    );
    if (Date.now() < to.getTime() - warningMs) return undefined;
    return `expires at ${to.toISOString()}: renew it and restart this node before then`;
  });
}

function parseCertificates(pem: string): X509Certificate[] {
  try {
    return (pem.match(CERTIFICATES) ?? []).map((each) => new X509Certificate(each));
  } catch {
    return [];
  }
}

function firstProblem(
  certificates: readonly X509Certificate[],
  check: (certificate: X509Certificate) => string | undefined,
): string | undefined {
  for (const certificate of certificates) {
    const problem = check(certificate);
    if (problem === undefined) continue;
    const { subject } = certificate;
    const owner = subject ? JSON.stringify(subject.replaceAll("\n", ", ")) : "without a subject";
    return `the certificate ${owner} ${problem}`;
  }
  return undefined;
}

/** Despite its name, Node's `keyUsage` holds the extended key usage. */
function checkUsages(
  { keyUsage }: X509Certificate,
  needed: readonly KeyUsage[],
): string | undefined {
  const missing = needed.filter((use) => keyUsage?.includes(USAGE_OIDS[use]) === false);
  if (missing.length === 0) return undefined;
  return (
    `lacks the extended key usage ${missing.join(" and ")}: reissue it with ` +
    "extendedKeyUsage = serverAuth, clientAuth"
  );
}

function checkValidityPeriod({ validFrom, validTo }: X509Certificate): string | undefined {
  const [from, to] = [new Date(validFrom), new Date(validTo)];
  const now = Date.now();
  if (now > to.getTime()) return `expired at ${to.toISOString()}: renew it`;
  if (now < from.getTime()) {
    return `is not valid before ${from.toISOString()}: wait, or correct this machine's clock`;
  }
  return undefined;
}
