/** Backup locations as people type them. */
import { expect, test } from "vitest";
import { parseLocation } from "../../../ts/base/backup-location.ts";

test.each([
  "backups",
  "/backups/2026-11-25T10:30:00",
  "nightly-10:30",
  "C:\\backups",
  "c:/backups",
  "C://backups",
  "D:backups",
  "\\\\server\\share",
  "\\\\?\\C:\\backups",
  "./s3://bucket/prefix",
  "s3/bucket",
])("%s is a directory", (path) => {
  expect(parseLocation(path)).toEqual({ kind: "directory", path });
});

test.each([
  "s3://bucket/Daily/a b",
  "s3://bucket/Daily/a b/",
  "s3://bucket//Daily//a b//",
  "S3://bucket/Daily/a b",
  "s3:/bucket/Daily/a b",
  " s3://bucket/Daily/a b\r\n",
  "\ufeffs3://bucket/Daily/a b",
])("%j is a prefix of a bucket", (typed) => {
  const url = "s3://bucket/Daily/a b";
  expect(parseLocation(typed)).toEqual({ kind: "s3", bucket: "bucket", prefix: "Daily/a b/", url });
});

test("the prefix may be empty", () => {
  expect(parseLocation("s3://bucket/")).toMatchObject({ prefix: "", url: "s3://bucket" });
});

test.each([
  ["", "is empty"],
  ["gs://bucket/prefix", "not a gs: URL"],
  ["s3a://bucket/prefix", "not a s3a: URL"],
  ["https://user:hunter2@host/bucket?signature=hunter2", "AWS_ENDPOINT_URL"],
  ["file:///backups", "without file://"],
  ["host:/backups", "start with ./"],
  ["arn:aws:s3:::bucket", "s3://bucket/prefix"],
  ["s3:bucket", "has the form"],
  ["s3//bucket", "has the form"],
  ["s3:\\bucket\\prefix", "forward slashes"],
  ['"s3://bucket/prefix"', "no quotes"],
  ["s3://", "names no bucket"],
  ["s3:///prefix", "names no bucket"],
  ["s3://key:hunter2@bucket", "no credentials"],
  ["s3://key:hunter2/more@bucket", "no credentials"],
  ["s3://bucket/prefix?secret=hunter2", "no parameters"],
  ["s3://localhost:9000/bucket", "not a server"],
  ["s3://bucket.s3.amazonaws.com/prefix", "not a server"],
  ["s3://$BUCKET/prefix", "only letters"],
  ["s3://bucket/a/../b", "/../"],
])("%j is refused: %s", (typed, cause) => {
  const refusal = (message: unknown) =>
    expect.objectContaining({ code: "INVALID_ARGUMENT", message });
  expect(() => parseLocation(typed)).toThrow(refusal(expect.stringContaining(cause)));
  expect(() => parseLocation(typed)).toThrow(refusal(expect.not.stringContaining("hunter2")));
});
