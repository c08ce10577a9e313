/** Tells local paths from URLs, and parses `s3://bucket/prefix`. */
import { RaftKVError } from "./errors.ts";

/** A prefix in a bucket. */
export interface S3Location {
  readonly kind: "s3";
  readonly bucket: string;
  /** Empty, or ending in `/`. */
  readonly prefix: string;
  /** The normalized URL, without a trailing slash. */
  readonly url: string;
}

/** Where backups are kept. */
export type BackupLocation = { readonly kind: "directory"; readonly path: string } | S3Location;

/**
 * The start of a URL, also a mistyped or quoted one. A scheme has at least two characters, so a
 * drive letter is none, and it needs a slash, so `nightly-10:30` is a path.
 */
const URL_START = /^\s*["'“‘]?(?:([a-z][a-z\d+.-]+):[/\\]|(s3)(?::|;?\/\/)|(arn):aws)/i;
/** `path.join` turns the two slashes into one. */
const S3_URL = /^s3:\/\/?([^/]*)(.*)$/is;
/** Wider than Amazon's rules for new buckets, which old buckets and other stores do not follow. */
const BUCKET = /^[a-z\d][\w.-]*$/i;

const S3_FORM = "s3://bucket/prefix";
const ENDPOINT_ADVICE = "put the server's address in AWS_ENDPOINT_URL";
const LOCAL_ADVICE = "For a local path of that name, start with ./";

/**
 * Parses a directory or an S3 URL. Errors do not repeat a URL, which may hold credentials.
 *
 * @throws `INVALID_ARGUMENT` for any other URL.
 */
export function parseLocation(location: string): BackupLocation {
  if (location === "")
    throw invalid(`the backup location is empty: give a directory or ${S3_FORM}`);
  const scheme = schemeOf(location);
  if (scheme === undefined) return { kind: "directory", path: location };
  if (scheme === "s3") return parseS3(location.trim());
  const advice =
    scheme === "file"
      ? "Give the path without file://"
      : `For another S3-compatible store, ${ENDPOINT_ADVICE}. ${LOCAL_ADVICE}`;
  throw invalid(`a backup location is a directory or ${S3_FORM}, not a ${scheme}: URL. ${advice}`);
}

/**
 * Refuses a URL where only a local path works, so that no folder is named after its scheme.
 *
 * @param advice - What to do instead.
 * @throws `INVALID_ARGUMENT`
 */
export function checkLocalPath(what: string, path: string, advice: string): void {
  const scheme = schemeOf(path);
  if (scheme === undefined) return;
  throw invalid(`${what} must be a local path, not a URL (${scheme}:). ${advice}. ${LOCAL_ADVICE}`);
}

/** Whether a path looks like a URL. */
export function isUrl(path: string): boolean {
  return schemeOf(path) !== undefined;
}

function schemeOf(location: string): string | undefined {
  const [, other, s3, arn] = URL_START.exec(location) ?? [];
  return (other ?? s3 ?? arn)?.toLowerCase();
}

function parseS3(url: string): S3Location {
  const [, bucket, path = ""] = S3_URL.exec(url) ?? [];
  if (bucket === undefined || url.includes("\\")) {
    const form = `${S3_FORM}, with forward slashes and no quotes`;
    throw invalid(`an S3 location has the form ${form}. ${LOCAL_ADVICE}`);
  }
  if (bucket === "") throw invalid(`the S3 location names no bucket: write ${S3_FORM}`);
  // A secret key may contain slashes, so the @ can be in the path.
  if (bucket.includes("@") || (bucket.includes(":") && path.includes("@"))) {
    const variables = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
    throw invalid(`an S3 location takes no credentials: write ${S3_FORM}, and set ${variables}`);
  }
  if (url.includes("?")) {
    const variables = "AWS_REGION or AWS_ENDPOINT_URL";
    throw invalid(`an S3 location takes no parameters: write ${S3_FORM}, and set ${variables}`);
  }
  if (/:|\.(amazonaws|cloudflarestorage)\.com$/i.test(bucket))
    throw invalid(`an S3 location starts with a bucket, not a server: ${ENDPOINT_ADVICE}`);
  if (!BUCKET.test(bucket))
    throw invalid("the S3 location's bucket may have only letters, digits, dots and hyphens");
  const segments = path.split("/").filter((segment) => segment !== "");
  if (segments.some((segment) => /^\.\.?$|\p{Cc}/u.test(segment)))
    throw invalid("the S3 location's prefix must not contain /./, /../ or control characters");
  const prefix = segments.map((segment) => `${segment}/`).join("");
  return { kind: "s3", bucket, prefix, url: ["s3:/", bucket, ...segments].join("/") };
}

function invalid(message: string): RaftKVError {
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}
