/** Buckets and networks that behave as S3's documentation allows, and as MinIO cannot be made to. */
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, setGlobalProxyFromEnv } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { oldestNumber } from "../../../ts/backup/points/catalog.ts";
import { expirePoints } from "../../../ts/backup/points/expire.ts";
import { seriesFolder } from "../../../ts/backup/points/names.ts";
import { isOutOfSpace } from "../../../ts/backup/storage/errors.ts";
import { openStore } from "../../../ts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { openNode } from "../node/support/nodes.ts";
import { scratchDirectory } from "../process/support/programs.ts";
import { writeNext } from "./points/support.ts";
import { s3Environment } from "./support/minio.ts";
import { useEnvironment } from "./support/s3.ts";
import { MIB, namesIn, storageAt } from "./support/storage-contract.ts";

type Reply = readonly [status: number, body: string | Buffer];
type Answer = (request: IncomingMessage, query: URLSearchParams, body: Buffer) => Reply;

const LOCATION = "s3://bucket/shop";
const STORED: Reply = [200, ""];

const refusal = (status: number, code: string, message = ""): Reply => [
  status,
  `<Error><Code>${code}</Code><Message>${message}</Message></Error>`,
];
const objects = (...keys: string[]) => keys.map((it) => `<Contents><Key>${it}</Key></Contents>`);
const page = (...parts: string[]): Reply => [
  200,
  `<ListBucketResult>${parts.join("")}</ListBucketResult>`,
];
const LAST = "<IsTruncated>false</IsTruncated>";
const MORE = "<IsTruncated>true</IsTruncated>";
const next = (token: string) => `<NextContinuationToken>${token}</NextContinuationToken>`;

/** Starts a server on loopback for the duration of the test. */
async function serve(answer: Answer): Promise<{ endpoint: string; requests: () => number }> {
  let requests = 0;
  const server = createServer(async (request, response) => {
    const sent = Buffer.concat(await request.toArray());
    requests++;
    const { searchParams } = new URL(request.url!, "http://store");
    const [status, body] = answer(request, searchParams, sent);
    response.writeHead(status, { etag: '"1"', "content-length": body.length }).end(body);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { endpoint, requests: () => requests };
}

async function useBucket(answer: Answer, settings: Record<string, string> = {}) {
  const bucket = await serve(answer);
  useEnvironment({ ...s3Environment(bucket.endpoint), ...settings });
  return bucket;
}

test("credentials that are renewed in their file are used, also by an open storage", async () => {
  const file = join(scratchDirectory(), "credentials");
  let valid = "";
  const issue = (key: string) => {
    writeFileSync(file, `[shop]\naws_access_key_id=${key}\naws_secret_access_key=secret\n`);
    valid = key;
  };
  const bucket = await useBucket(
    ({ headers }) =>
      headers.authorization?.includes(`=${valid}/`) ? STORED : refusal(400, "ExpiredToken"),
    { AWS_ACCESS_KEY_ID: "", AWS_SHARED_CREDENTIALS_FILE: file, AWS_PROFILE: "shop" },
  );
  issue("morning");
  const storage = await storageAt(LOCATION);
  await storage.write("a", Buffer.of(1));
  issue("noon");
  await (await storageAt(LOCATION)).write("b", Buffer.of(1));
  expect(bucket.requests()).toBe(2);
  await storage.write("c", Buffer.of(1));
  expect(bucket.requests()).toBe(4);
  valid = "evening";
  const error = await expectCode(() => storage.write("d", Buffer.of(1)), "BACKUP_FAILED");
  expect(error.message).toContain("Renew the credentials");
  expect(bucket.requests()).toBe(5);
});

test("small and large requests take the proxy of Node.js, unless NO_PROXY exempts them", async () => {
  const bucket = await useBucket(() => STORED);
  const proxy = await serve(() => STORED);
  const upload = async (settings: Record<string, string>) => {
    const undo = setGlobalProxyFromEnv({ HTTP_PROXY: proxy.endpoint, ...settings });
    const storage = await storageAt(LOCATION).finally(undo);
    for (const bytes of [1, 3 * MIB]) await storage.write("a", Buffer.alloc(bytes));
    return [proxy.requests(), bucket.requests()];
  };
  expect(await upload({})).toEqual([2, 0]);
  expect(await upload({ NO_PROXY: "127.0.0.1" })).toEqual([2, 2]);
});

test.each<[string, Reply]>([
  ["has a marker for a token", page(...objects("shop/a"), MORE, "<NextMarker>a</NextMarker>")],
  ["repeats its token", page(...objects("shop/a"), MORE, next("same"))],
  ["does not say that it ends", page(...objects("shop/a"))],
  ["ends in the middle", [200, `<ListBucketResult>${LAST}${objects("shop/a")}`]],
  ["is blank", [200, ""]],
])("a listing fails if it %s", async (_, reply) => {
  await useBucket(() => reply);
  await expectCode(async () => namesIn(await storageAt(LOCATION)), "BACKUP_FAILED");
});

test("a listing continues after an empty page", async () => {
  await useBucket((_, query) =>
    query.has("continuation-token") ? page(...objects("shop/a"), LAST) : page(MORE, next("1")),
  );
  expect(await namesIn(await storageAt(LOCATION))).toEqual(["a"]);
});

test("a directory bucket, which lists only folders, is listed by any prefix", async () => {
  const folder = (name: string) => `<CommonPrefixes><Prefix>${name}</Prefix></CommonPrefixes>`;
  const listings: Record<string, string[]> = {
    "shop/ by /": [...objects("shop/ab", "shop/b"), folder("shop/ac/"), folder("shop/other/")],
    "shop/ac/ by null": objects("shop/ac/d/e"),
  };
  const bucket = await useBucket((_, query) => {
    const listing = listings[`${query.get("prefix")} by ${query.get("delimiter")}`];
    return listing ? page(...listing, LAST) : refusal(400, "InvalidRequest");
  });
  const storage = await storageAt(LOCATION);
  expect(await namesIn(storage, "a")).toEqual(["ab", "ac/d/e"]);
  expect(await namesIn(storage, "b")).toEqual(["b"]);
  expect(bucket.requests()).toBe(4);
  await expectCode(() => namesIn(storage, "refused/a"), "BACKUP_FAILED");
});

test("a point in a directory bucket lists no folder that grows with the history", async () => {
  const stored = new Map<string, Buffer>();
  const listed = new Set<string>();
  await useBucket(({ method, url }, query, body) => {
    const [key, prefix] = [url!.split("?")[0]!.slice("/bucket/".length), query.get("prefix")];
    if (prefix !== null) {
      if (!prefix.endsWith("/")) return refusal(400, "InvalidRequest");
      listed.add(prefix.split("/").at(-2)!);
      const found = [...stored].filter(([name]) => name.startsWith(prefix));
      const entry = ([name, { length }]: [string, Buffer]) =>
        `<Contents><Key>${name}</Key><Size>${length}</Size></Contents>`;
      return page(...found.map(entry), LAST);
    }
    if (method === "PUT") stored.set(key, body);
    else if (method === "DELETE") stored.delete(key);
    else return stored.has(key) ? [200, stored.get(key)!] : refusal(404, "NoSuchKey");
    return STORED;
  });
  const [node, storage] = [await openNode(), await storageAt(LOCATION)];
  const store = await openStore({ kv: node.kv });
  await store.setMany(Array.from({ length: 100 }, (_, key) => [key, "x".repeat(100)]));
  const add = async () => {
    await store.set("round", stored.size);
    return writeNext(node, storage, { followsSuccess: true });
  };
  const { clusterId: series } = (await add()).point;
  for (const now of [1, 2, 3].map((it) => Date.now() + it * 60_000)) {
    await add();
    await expirePoints(storage, { series, keepMs: 1, now });
  }
  listed.clear();
  expect((await add()).incident).toBeUndefined();
  expect(await oldestNumber(storage, seriesFolder(series), undefined)).toBe(4);
  stored.delete([...stored.keys()].find((it) => it.endsWith(".entries"))!);
  expect((await add()).incident).toContain("is missing");
  expect([...listed]).toEqual(["oldest"]);
  expect([...stored.keys()].filter((it) => it.includes("/oldest/"))).toHaveLength(2);
});

test.each([
  [403, true],
  [429, false],
])("an exceeded quota with the status %i means a full store: %s", async (status, isFull) => {
  await useBucket(() => refusal(status, "QuotaExceeded"), { AWS_MAX_ATTEMPTS: "1" });
  const write = async () => (await storageAt(LOCATION)).write("a", Buffer.of(1));
  expect(isOutOfSpace(await expectCode(write, "BACKUP_FAILED"))).toBe(isFull);
});

test("uploads have the checksum that Object Lock needs, unless it is turned off", async () => {
  await useBucket(({ headers }) =>
    headers["x-amz-checksum-crc32"]
      ? STORED
      : refusal(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required"),
  );
  await (await storageAt(LOCATION)).write("a", Buffer.of(1));
  useEnvironment({ AWS_REQUEST_CHECKSUM_CALCULATION: "WHEN_REQUIRED" });
  const write = async () => (await storageAt(LOCATION)).write("a", Buffer.of(1));
  expect((await expectCode(write, "BACKUP_FAILED")).message).toContain("Object Lock needs");
});

test("a store without checksums is told apart from one without conditional writes", async () => {
  await useBucket(() => refusal(501, "NotImplemented", "Header 'x-amz-checksum-crc32'"));
  const write = async () => (await storageAt(LOCATION)).write("a", Buffer.of(1));
  expect((await expectCode(write, "BACKUP_FAILED")).message).toContain("need WHEN_REQUIRED");
});
