/** Backup, verification and restore with a real S3 server, also when it fails. */
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { inspect } from "node:util";
import { ListMultipartUploadsCommand } from "@aws-sdk/client-s3";
import { describe, expect, test } from "vitest";
import { verifyBackup } from "../../../ts/backup/open.ts";
import type { BackupSource } from "../../../ts/backup/ports.ts";
import { connectS3 } from "../../../ts/backup/storage/s3-client.ts";
import { saveBackup } from "../../../ts/backup/writing/save.ts";
import { RaftKVError } from "../../../ts/base/errors.ts";
import { HASH_END } from "../../../ts/base/limits.ts";
import { openStore } from "../../../ts/index.ts";
import { json } from "../cli/support.ts";
import { startNode } from "../import-export/support.ts";
import { expectCode } from "../node/support/errors.ts";
import { scratchDirectory } from "../process/support/programs.ts";
import { ACCESS_KEY, SECRET_KEY } from "./support/minio.ts";
import { type FaultRule, startFaultyProxy, useEnvironment, useMinio } from "./support/s3.ts";
import { bytesOf, MIB, namesIn, storageAt } from "./support/storage-contract.ts";

const minio = useMinio();
/** A file of this many MiB is uploaded in three parts. */
const MULTIPART_MIB = 40;
const CHUNK = randomBytes(MIB);

/** A keyspace of two shards, with one key per MiB. `onChunk` gets the number of chunks read. */
function source(mebibytes: number, onChunk: (read: number) => unknown = () => {}): BackupSource {
  const keyspaces = [{ name: "carts", policy: { maxShards: 2 }, replicas: 1, shards: [] }];
  const left = new Map<string, number>();
  let read = 0;
  return {
    describe: async () => ({ clusterName: "shop", clusterId: "id", keyspaces }),
    async open(_, start) {
      const [reading, keys] = [`${start}`, mebibytes / 2];
      left.set(reading, keys);
      const about = { shard: `carts_${start}`, node: "a", at: new Date().toISOString() };
      return { reading, start, end: start + HASH_END / 2, index: 1, keys, ...about };
    },
    async next(reading) {
      const keys = left.get(reading) ?? 0;
      if (keys === 0) return null;
      left.set(reading, keys - 1);
      await onChunk(++read);
      return { count: 1, entries: CHUNK };
    },
    close: async () => undefined,
  };
}

/** A location in a new bucket, with direct access that no fault affects. */
async function newLocation() {
  const Bucket = await minio().newBucket();
  const location = `s3://${Bucket}/daily`;
  const storage = await storageAt(location);
  await namesIn(storage);
  const leftovers = async () => {
    const { Uploads = [] } = await minio().client.send(new ListMultipartUploadsCommand({ Bucket }));
    return [...(await namesIn(storage)), ...Uploads.map(({ Key }) => `upload of ${Key}`)];
  };
  return { bucket: Bucket, location, storage, leftovers };
}

async function useFaults(rule: FaultRule): Promise<void> {
  useEnvironment({ AWS_ENDPOINT_URL: await startFaultyProxy(minio().endpoint, rule) });
}

/** Calls an API of MinIO that the S3 client lacks. */
async function callMinio(
  method: string,
  service: string,
  target: string,
  body: string,
  type: string,
) {
  const url = new URL(target, minio().endpoint);
  const { protocol, hostname, host, pathname: path } = url;
  const query = Object.fromEntries(url.searchParams);
  const request = { method, protocol, hostname, path, query, body };
  const signer = await minio().client.config.signer();
  const { headers } = await signer.sign(
    { ...request, headers: { host, "content-type": type } },
    { signingService: service },
  );
  const response = await fetch(url, { method, headers, body });
  const text = await response.text();
  expect(response.status, text).toBe(200);
  return text;
}

/** Switches to temporary credentials that have only this policy. */
async function usePolicy(Policy: string): Promise<void> {
  const form = new URLSearchParams({ Action: "AssumeRole", Version: "2011-06-15", Policy });
  const xml = await callMinio("POST", "sts", "/", `${form}`, "application/x-www-form-urlencoded");
  const field = (name: string) => new RegExp(`<${name}>(.*?)<`).exec(xml)![1]!;
  useEnvironment({
    AWS_ACCESS_KEY_ID: field("AccessKeyId"),
    AWS_SECRET_ACCESS_KEY: field("SecretAccessKey"),
    AWS_SESSION_TOKEN: field("SessionToken"),
  });
}

async function expectFailure(work: () => Promise<unknown>, remedy: string): Promise<RaftKVError> {
  const error = await expectCode(work, "BACKUP_FAILED");
  expect(error.message).toContain(remedy);
  const everything = inspect(error, { depth: null, showHidden: true });
  for (const secret of [ACCESS_KEY, SECRET_KEY, process.env.AWS_SESSION_TOKEN || SECRET_KEY])
    expect(everything).not.toContain(secret);
  return error;
}

test("the CLI and the API back up, verify and restore, and name a damaged object first", async () => {
  const { bucket, location, storage } = await newLocation();
  const [from, to] = [await startNode(), await startNode()];
  const keys = Array.from({ length: 200 }, (_, at) => `key ${at}`);
  const values = keys.map(() => randomBytes(50_000).toString("hex"));
  const original = await openStore({ kv: from.node.kv });
  for (const [at, key] of keys.entries()) await original.set(key, values[at]);
  const view = await json(from.run("backup", `S3:/${bucket}/daily/`, "--json"));
  expect(await json(to.run("backup", "--status", location, "--json"))).toEqual(view);
  expect((await from.run("backup", location)).errors).toContain("is not empty");

  const { admin } = to.node.fleet;
  const restored = await openStore({ kv: to.node.kv });
  const { file } = (await admin.backupStatus(location)).keyspaces[0]!;
  const bytes = await bytesOf(storage, file);
  const changed = Buffer.from(bytes);
  changed[bytes.length - 100]! ^= 1;
  for (const damaged of [changed, bytes.subarray(0, -1), Buffer.of(), undefined]) {
    await (damaged === undefined ? storage.remove([file]) : storage.write(file, damaged));
    const { message } = await expectCode(() => admin.restore(location), "BACKUP_DAMAGED");
    expect(message).toContain(`${location}/${file}`);
    expect(await restored.getMany(keys)).toEqual(keys.map(() => undefined));
  }
  await storage.write(file, bytes);
  expect(await json(to.run("restore", location, "--yes", "--json"))).toMatchObject({ keys: 200 });
  expect(await restored.getMany(keys)).toEqual(values);
  await admin.backup(`${location}-2`);
  expect(await admin.restore(`${location}-2`)).toMatchObject({ keyspaces: [{ equal: 200 }] });
});

test("a backup can be copied between a bucket and a directory", async () => {
  const { location, storage } = await newLocation();
  const view = await saveBackup(source(2), location);
  const directory = scratchDirectory();
  for (const name of await namesIn(storage))
    writeFileSync(join(directory, name), await bytesOf(storage, name));
  expect(await verifyBackup(directory)).toEqual(view);
});

test("the endpoint may be a host name from a profile, and the region may be missing", async () => {
  const { location } = await newLocation();
  const config = join(scratchDirectory(), "config");
  const endpoint = minio().endpoint.replace("127.0.0.1", "localhost");
  writeFileSync(config, `[default]\nendpoint_url = ${endpoint}\n`);
  useEnvironment({ AWS_CONFIG_FILE: config, AWS_ENDPOINT_URL: "" });
  delete process.env.AWS_REGION;
  // Opening contacts nothing, so a profile that is ignored cannot send the test to Amazon.
  expect(await connectS3()).toMatchObject({ store: expect.stringContaining(endpoint) });
  expect(await saveBackup(source(2), location)).toEqual(await verifyBackup(location));
});

test("the manual's policy is enough, and writing needs it", async () => {
  const { bucket, location, leftovers } = await newLocation();
  const page = readFileSync(
    join(import.meta.dirname, "../../../docs/reference/backups.md"),
    "utf8",
  );
  const policy = /```json\n(\{\s+"Version".*?)```/s.exec(page)![1]!.replaceAll("my-bucket", bucket);
  await usePolicy(policy.replace('"s3:PutObject",', ""));
  await expectFailure(() => saveBackup(source(MULTIPART_MIB), location), "s3:PutObject");
  await usePolicy(policy);
  const ending = new AbortController();
  const aborting = source(MULTIPART_MIB, (read) => read === MULTIPART_MIB && ending.abort());
  await expectCode(() => saveBackup(aborting, location, { signal: ending.signal }), "ABORTED");
  expect(await leftovers()).toEqual([]);
  await expectCode(() => verifyBackup(location), "BACKUP_DAMAGED");
  expect(await saveBackup(source(MULTIPART_MIB), location)).toEqual(await verifyBackup(location));
});

test("of backups that race to one location, one wins and the others leave nothing", async () => {
  const { location, leftovers } = await newLocation();
  let begun = 0;
  const allHaveBegun = (read: number) => {
    if (read === 1) begun++;
    return expect.poll(() => begun).toBe(3);
  };
  const racers = [2, 4, 6].map((size) => saveBackup(source(size, allHaveBegun), location));
  const results = await Promise.allSettled(racers);
  const view = await verifyBackup(location);
  const lost = { code: "INVALID_ARGUMENT", message: expect.stringContaining("another backup") };
  expect(results.filter(({ status }) => status === "fulfilled")).toMatchObject([{ value: view }]);
  expect(results.filter(({ status }) => status === "rejected")).toMatchObject([
    { reason: lost },
    { reason: lost },
  ]);
  expect(await leftovers()).toEqual([view.keyspaces[0]!.file, "backup.json"]);
});

test("the files of a killed backup do not block the next", async () => {
  const { location, storage } = await newLocation();
  const { keyspaces } = await saveBackup(source(2), location);
  await storage.remove(["backup.json"]);
  expect(await saveBackup(source(4), location)).toEqual(await verifyBackup(location));
  expect(await namesIn(storage)).toContain(keyspaces[0]!.file);
});

test("a failed scan cancels the upload", async () => {
  const { location, leftovers } = await newLocation();
  const fail = () => Promise.reject(new RaftKVError("DATA_CLONE", "too large"));
  const failing = source(MULTIPART_MIB, (read) => read === MULTIPART_MIB - 1 && fail());
  await expectCode(() => saveBackup(failing, location), "DATA_CLONE");
  expect(await leftovers()).toEqual([]);
});

test("reading waits for a slow consumer, one range ahead", async () => {
  const { location, storage } = await newLocation();
  await storage.write("large", Buffer.alloc(MULTIPART_MIB * MIB));
  let requests = 0;
  await useFaults(() => void requests++);
  let received = 0;
  for await (const _ of (await storageAt(location)).read("large")) {
    await namesIn(storage);
    expect(requests).toBeLessThanOrEqual(++received + 1);
  }
  expect(received).toBeGreaterThanOrEqual(MULTIPART_MIB / 4);
});

describe("a backup survives", () => {
  test("connections that break once", async () => {
    const { location } = await newLocation();
    const seen = new Set<string>();
    await useFaults((request) => {
      if (seen.has(request)) return undefined;
      seen.add(request);
      return request.startsWith("GET") ? "cut reply" : "cut";
    });
    expect(await saveBackup(source(MULTIPART_MIB), location)).toEqual(await verifyBackup(location));
  });

  test("a lost reply to the manifest", async () => {
    const { location } = await newLocation();
    let puts = 0;
    await useFaults((it) =>
      /^PUT.*backup\.json/.test(it) && ++puts === 1 ? "lose reply" : undefined,
    );
    expect(await saveBackup(source(2), location)).toEqual(await verifyBackup(location));
    expect(puts).toBe(2);
  });

  test("the loss of all replies to the manifest, although it reports a failure", async () => {
    const { location } = await newLocation();
    await useFaults((it) => (/^PUT.*backup\.json/.test(it) ? "lose reply" : undefined));
    const { outcome } = await expectFailure(() => saveBackup(source(2), location), "verify it");
    expect([outcome, (await verifyBackup(location)).keys]).toEqual(["unknown", 2]);
  });
});

describe("a backup fails with advice, and leaves nothing, if", () => {
  test("the bucket is missing, or the credentials are wrong", async () => {
    const { location, leftovers } = await newLocation();
    await expectFailure(() => saveBackup(source(2), "s3://missing/daily"), "no such bucket");
    await expectFailure(() => verifyBackup("s3://missing/daily"), "no such bucket");
    useEnvironment({ AWS_SECRET_ACCESS_KEY: `${SECRET_KEY} ` });
    await expectFailure(() => saveBackup(source(2), location), "AWS_SECRET_ACCESS_KEY");
    expect(await leftovers()).toEqual([]);
  });

  test("the bucket is full", async () => {
    const { bucket, location, leftovers } = await newLocation();
    const quota = JSON.stringify({ quota: MIB, size: MIB, quotatype: "hard" });
    const target = `/minio/admin/v3/set-bucket-quota?bucket=${bucket}`;
    await callMinio("PUT", "s3", target, quota, "application/json");
    await expectFailure(() => saveBackup(source(MULTIPART_MIB), location), "is full");
    expect(await leftovers()).toEqual([]);
  });

  test("connections keep breaking", async () => {
    const { location, leftovers } = await newLocation();
    await useFaults((request) => (request.includes("partNumber=2") ? "cut" : undefined));
    await expectFailure(() => saveBackup(source(MULTIPART_MIB), location), "is unreachable");
    expect(await leftovers()).toEqual([]);
  });

  test("an upload stalls, during which it reads only a few parts ahead", async () => {
    const { location, leftovers } = await newLocation();
    await useFaults((request) => (request.includes("partNumber") ? "stall" : undefined));
    useEnvironment({ AWS_MAX_ATTEMPTS: "1" });
    const endless = source(1_000, (read) => expect(read).toBeLessThan(64));
    await expectFailure(() => saveBackup(endless, location), "has stalled");
    expect(await leftovers()).toEqual([]);
  });
});

test("a store that stops answering altogether ends a backup, with the default settings", async () => {
  const { location, storage } = await newLocation();
  let isStalled = false;
  await useFaults((request) => {
    isStalled ||= request.includes("partNumber=2");
    return isStalled ? "stall" : undefined;
  });
  await expectFailure(() => saveBackup(source(MULTIPART_MIB), location), "has stalled");
  expect(await namesIn(storage)).toEqual([]);
});

test.each(["stall reply", "trickle reply"] as const)("a %s ends a request", async (fault) => {
  const { location } = await newLocation();
  await saveBackup(source(2), location);
  await useFaults(() => fault);
  useEnvironment({ AWS_MAX_ATTEMPTS: "1" });
  await expectFailure(() => verifyBackup(location), "has stalled or is too slow");
});
