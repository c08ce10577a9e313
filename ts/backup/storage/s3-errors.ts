/** Turns the S3 client's errors into advice. */
import { type ErrorAction, messageOf, RaftKVError } from "../../base/errors.ts";

/** The fields of the client's errors that are used. */
interface ClientError {
  readonly name?: string;
  /** Node's code for a network error. */
  readonly code?: string;
  readonly $metadata?: { readonly httpStatusCode?: number; readonly attempts?: number };
}

interface Diagnosis {
  /** Tested against the error code and the HTTP status. */
  readonly matches: RegExp;
  readonly advice: string;
  readonly action: ErrorAction;
}

const KEYS = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
/** With 429 or 503, a quota is one on the rate of requests. */
const FULL = /(Quota|StorageFull)(?!.*HTTP (429|503))|HTTP 507/;

const fix = (matches: RegExp, advice: string): Diagnosis => ({ matches, advice, action: "fix" });
const retry = (matches: RegExp, advice: string): Diagnosis => ({
  matches,
  advice,
  action: "retry",
});

/** The first match applies. */
const DIAGNOSES: readonly Diagnosis[] = [
  fix(/NoSuchBucket|InvalidBucketName/, "has no such bucket. Create it, or correct its name"),
  fix(/CredentialsProvider/, `needs credentials, and none were found. Set ${KEYS}, or AWS_PROFILE`),
  fix(/ExpiredToken|InvalidToken/, "refused the session token. Renew the credentials"),
  fix(
    /InvalidAccessKeyId|SignatureDoesNotMatch|ERR_INVALID_CHAR|HTTP 401/,
    `does not accept the credentials. Check ${KEYS}, also for spaces and line breaks`,
  ),
  fix(/ERR_ACCESS_DENIED/, "cannot be reached under --permission. Add --allow-net"),
  fix(/RequestTimeTooSkewed/, "has a different time. Correct this machine's clock"),
  fix(
    /AuthorizationHeaderMalformed|InvalidRegion|Redirect|LocationConstraint/,
    "expects another region. Set AWS_REGION to the bucket's",
  ),
  fix(/IncompleteListing/, "did not list all objects. Check that it supports ListObjectsV2"),
  fix(
    /^Checksum/,
    "refused the upload's checksum, or its absence. Object Lock needs " +
      "AWS_REQUEST_CHECKSUM_CALCULATION=WHEN_SUPPORTED, and some older stores need WHEN_REQUIRED",
  ),
  fix(/InvalidObjectState/, "has archived the object. Retrieve it from the archive first"),
  fix(FULL, "is full. Free some space, or raise the bucket's quota"),
  fix(
    /HTTP 403/,
    "denied access. The credentials need s3:ListBucket and s3:GetObject, and for writing " +
      "s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload",
  ),
  retry(/HTTP 4(09|12)/, "has had the object changed by someone else. Try again"),
  fix(/HTTP 501/, "lacks a feature, such as conditional writes. Upgrade it, or use a directory"),
  retry(/HTTP (5\d\d|429)/, "is overloaded or failing. Try again later"),
  retry(/Timeout|ETIMEDOUT/, "has stalled or is too slow. Check it and the network, and try again"),
  fix(/CERT|SELF_SIGNED|UNABLE_TO_VERIFY/, "has an untrusted certificate. See NODE_EXTRA_CA_CERTS"),
  fix(
    /EPROTO|ERR_SSL|HPE_/,
    "speaks another protocol. Check http:// or https:// in AWS_ENDPOINT_URL",
  ),
  retry(
    /^E(CONN|HOST|NET|NOTFOUND|AI_|PIPE|ADDR)/,
    "is unreachable. Check that it runs, the network, AWS_ENDPOINT_URL and AWS_REGION",
  ),
  fix(/HTTP/, "gave an unexpected answer. Check that AWS_ENDPOINT_URL is its S3 API"),
];

/**
 * A failed request. It keeps neither the client's error nor the server's text, because servers
 * repeat the access key and the session token in them.
 */
export class S3Failure extends Error {
  /** The store's or Node's error code. */
  readonly code: string;
  readonly status: number | undefined;
  /** Whether the store refused the only attempt, so that the request had no effect. */
  readonly isRefused: boolean;
  /** No error code is specific to a missing or unsupported checksum. */
  private readonly isAboutChecksum: boolean;

  constructor(error: unknown) {
    const { name = "Error", code = name, $metadata } = error as ClientError;
    const status = $metadata?.httpStatusCode;
    super(status === undefined ? messageOf(error) : "");
    this.code = /^[\w.]{1,64}$/.test(code) ? code : "Error";
    this.status = status;
    this.isAboutChecksum =
      (status === 400 || status === 501) && /checksum|content-md5/i.test(messageOf(error));
    const isRefusal =
      status !== undefined && status >= 400 && (status < 500 || [501, 507].includes(status));
    this.isRefused = isRefusal && $metadata?.attempts === 1;
  }

  /**
   * @param what - The start of the message.
   * @param store - The server, for the message.
   */
  explain(what: string, store: string, outcome?: "not applied"): RaftKVError {
    const label = this.status === undefined ? this.code : `${this.code}, HTTP ${this.status}`;
    const symptom = this.isAboutChecksum ? "Checksum" : label;
    const { advice, action } = DIAGNOSES.find(({ matches }) => matches.test(symptom)) ?? {
      advice: `cannot be used: ${this.message}. Check the AWS_* variables`,
      action: "fix",
    };
    const message = `${what} (${label}): ${store} ${advice}`;
    const full = FULL.test(label) && { cause: { code: "ENOSPC" } };
    return new RaftKVError("BACKUP_FAILED", message, { action, outcome, ...full });
  }
}
