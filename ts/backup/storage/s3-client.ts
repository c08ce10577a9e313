/** Loads and configures the AWS SDK, an optional peer dependency. */

import type { Agent } from "node:https";
import type { S3Client, S3ServiceException } from "@aws-sdk/client-s3";
import { RaftKVError } from "../../base/errors.ts";
import { refusal } from "../common.ts";
import { backupFailed } from "../format.ts";

/** A connection that is silent for this long is dropped. The SDK makes three attempts. */
const SILENCE_MS_MAX = 10_000;
/** MinIO and R2 accept it. */
const DEFAULT_REGION = "us-east-1";
/** How stores refuse credentials. The reply to a `HEAD` request has no error code. */
const REFUSAL_STATUSES: readonly unknown[] = [400, 401, 403];

/** The SDK's packages. */
export type Sdk = typeof import("@aws-sdk/client-s3") &
  Pick<typeof import("@aws-sdk/lib-storage"), "Upload">;

/** A client that has contacted nothing yet. */
export interface S3Connection {
  readonly sdk: Sdk;
  readonly client: S3Client;
  /** The server, for messages. */
  readonly store: string;
}

/**
 * Creates a client from the standard AWS settings.
 *
 * @throws `NOT_FOUND` if the SDK is not installed.
 * @throws `INVALID_ARGUMENT` if the endpoint is no HTTP URL.
 */
export async function connectS3(): Promise<S3Connection> {
  const sdk = await loadSdk();
  // This client only reads the environment and the shared configuration files.
  const { config: standard } = new sdk.S3Client({});
  const endpoint = await standard.serviceConfiguredEndpoint?.();
  const store = endpoint ? `the object store at ${originOf(endpoint)}` : "Amazon S3";
  // The SDK ignores AWS_DEFAULT_REGION, and would repeat a failed look-up for every request.
  let region: string | Promise<string> | undefined =
    process.env.AWS_REGION || process.env.AWS_DEFAULT_REGION;
  // The SDK's own agents ignore the proxy that Node.js has given to the global ones.
  const modules = [process.getBuiltinModule("node:http"), process.getBuiltinModule("node:https")];
  const [httpAgent, httpsAgent] = modules.map(({ globalAgent }) => ({
    proxyEnv: (globalAgent as Agent).options?.proxyEnv,
  }));
  const timeouts = { connectionTimeout: SILENCE_MS_MAX, socketTimeout: SILENCE_MS_MAX };
  const client = new sdk.S3Client({
    region: async () => (region ||= standard.region().catch(() => DEFAULT_REGION)),
    requestHandler: { ...timeouts, httpAgent, httpsAgent },
    // A request with this header gets a new agent, without the proxy.
    ...((httpAgent?.proxyEnv || httpsAgent?.proxyEnv) && { expectContinueHeader: false }),
    // Otherwise the process reads the credentials file only once. The types lack this setting.
    ...{ ignoreCache: true },
    // Some stores send the whole object's checksum with a range. Backups have their own checksums.
    responseChecksumValidation: "WHEN_REQUIRED",
    // Other stores often lack a DNS name for each bucket.
    forcePathStyle: Boolean(endpoint),
  });
  reloadRefusedCredentials(client);
  return { sdk, client, store };
}

/**
 * Repeats a refused request once if the credentials have been replaced. The SDK renews only those
 * with an expiry time, which a credentials file does not give.
 */
function reloadRefusedCredentials({ config, middlewareStack }: S3Client): void {
  middlewareStack.add(
    (next) => async (request) => {
      const used = await config.credentials();
      return next(request).catch(async (error: Partial<S3ServiceException>) => {
        if (!REFUSAL_STATUSES.includes(error.$metadata?.httpStatusCode)) throw error;
        const current = await config.credentials({ forceRefresh: true }).catch(() => used);
        const isSame =
          current.accessKeyId === used.accessKeyId &&
          current.secretAccessKey === used.secretAccessKey &&
          current.sessionToken === used.sessionToken;
        // A repeat would hide that an earlier attempt may have had an effect.
        if (isSame || error.$metadata?.attempts !== 1) throw error;
        return next(request);
      });
    },
    { step: "initialize" },
  );
}

/** The endpoint without its path and credentials. */
function originOf(endpoint: string): string {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (url?.protocol === "http:" || url?.protocol === "https:") return url.origin;
  const message =
    "the S3 endpoint (AWS_ENDPOINT_URL) must be a URL such as https://host:9000, without quotes";
  throw refusal(message);
}

async function loadSdk(): Promise<Sdk> {
  const ifMissing = (error: NodeJS.ErrnoException): undefined => {
    if (!error.code?.endsWith("MODULE_NOT_FOUND"))
      throw backupFailed("the AWS SDK cannot be loaded", error);
  };
  // In this form, bundlers accept that the packages may be missing.
  const s3 = await import(/* webpackIgnore: true */ "@aws-sdk/client-s3").catch(ifMissing);
  const storage = await import(/* webpackIgnore: true */ "@aws-sdk/lib-storage").catch(ifMissing);
  // Much older versions would silently drop the condition of a write.
  if (s3?.ChecksumType !== undefined && storage !== undefined)
    return { ...s3, Upload: storage.Upload };
  const message =
    "an s3:// location needs the AWS SDK, version 3.729 or later: run npm install " +
    "@aws-sdk/client-s3@latest @aws-sdk/lib-storage@latest in the project that has raft-kv";
  throw new RaftKVError("NOT_FOUND", message, { outcome: "not applied" });
}
