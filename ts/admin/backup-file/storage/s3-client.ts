/** Loads and configures the AWS SDK, an optional peer dependency. */
import type { S3Client, S3ClientConfig } from "@aws-sdk/client-s3";
import { RaftKVError } from "../../../base/errors.ts";
import { backupFailed } from "../format.ts";

/** A connection that is silent for this long is dropped. The SDK makes three attempts. */
const SILENCE_MS_MAX = 10_000;
/** MinIO and R2 accept it. */
const DEFAULT_REGION = "us-east-1";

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
  const client = new sdk.S3Client({
    region: async () => (region ||= standard.region().catch(() => DEFAULT_REGION)),
    requestHandler: { connectionTimeout: SILENCE_MS_MAX, socketTimeout: SILENCE_MS_MAX },
    ...(endpoint && compatibleSettings()),
  });
  return { sdk, client, store };
}

/** Other stores often lack a DNS name for each bucket, and Amazon's newer checksums. */
function compatibleSettings(): S3ClientConfig {
  if (process.env.AWS_REQUEST_CHECKSUM_CALCULATION) return { forcePathStyle: true };
  return { forcePathStyle: true, requestChecksumCalculation: "WHEN_REQUIRED" };
}

/** The endpoint without its path and credentials. */
function originOf(endpoint: string): string {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (url?.protocol === "http:" || url?.protocol === "https:") return url.origin;
  const message =
    "the S3 endpoint (AWS_ENDPOINT_URL) must be a URL such as https://host:9000, without quotes";
  throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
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
