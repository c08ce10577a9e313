/** Backup storage on a real S3 server. */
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
