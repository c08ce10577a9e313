/** Backup storage on a real S3 server. */
import {
  CreateBucketCommand,
  ListObjectVersionsCommand,
  PutObjectLockConfigurationCommand,
} from "@aws-sdk/client-s3";
import { expect, test } from "vitest";
import { useMinio } from "./support/s3.ts";
import { MIB, namesIn, storageAt, testStorage } from "./support/storage-contract.ts";

const minio = useMinio();
const newLocation = async () => `s3://${await minio().newBucket()}/some/prefix`;

testStorage(newLocation, 33 * MIB + 1);

test("a listing continues over pages, and stays within its prefix", async () => {
  const location = await newLocation();
  await (await storageAt(`${location}-2`)).write("other", Buffer.of());
  const storage = await storageAt(location);
  const names = Array.from({ length: 1_020 }, (_, at) => `${at}`);
  for (let at = 0; at < names.length; at += 20)
    await Promise.all(names.slice(at, at + 20).map((name) => storage.write(name, Buffer.of())));
  expect(await namesIn(storage)).toEqual(names.sort());
  await storage.remove(names);
  expect(await namesIn(storage)).toEqual([]);
});

test("a bucket with Object Lock takes every write, and keeps removed objects as versions", async () => {
  const [{ client }, Bucket] = [minio(), "locked"];
  await client.send(new CreateBucketCommand({ Bucket, ObjectLockEnabledForBucket: true }));
  const Rule = { DefaultRetention: { Mode: "COMPLIANCE", Days: 1 } } as const;
  const ObjectLockConfiguration = { ObjectLockEnabled: "Enabled", Rule } as const;
  await client.send(new PutObjectLockConfigurationCommand({ Bucket, ObjectLockConfiguration }));
  const storage = await storageAt(`s3://${Bucket}/shop`);
  await storage.write("large", Buffer.alloc(17 * MIB));
  const create = () => storage.write("small", Buffer.of(1), { ifAbsent: true });
  expect([await create(), await create()]).toEqual([true, false]);
  await storage.remove(["large", "small"]);
  expect(await namesIn(storage)).toEqual([]);
  expect(await create()).toBe(true);
  expect((await client.send(new ListObjectVersionsCommand({ Bucket }))).Versions).toHaveLength(3);
});
