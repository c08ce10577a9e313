/** A series of restore points on a real S3 server. */
import { expect, test } from "vitest";
import { INCREMENTS_MAX } from "../../../../ts/backup/points/base.ts";
import { listPoints } from "../../../../ts/backup/points/catalog.ts";
import { expirePoints } from "../../../../ts/backup/points/expire.ts";
import { filesOf } from "../../../../ts/backup/points/manifest.ts";
import { openStore } from "../../../../ts/index.ts";
import { range } from "../../node/listing/support.ts";
import { expectCode } from "../../node/support/errors.ts";
import { openNode } from "../../node/support/nodes.ts";
import { useMinio } from "../support/s3.ts";
import { namesIn, storageAt } from "../support/storage-contract.ts";
import { addCheckedPoint, addPoint, manifestOf, presentContent } from "./support.ts";

const minio = useMinio();

test("points are merged, fenced, expired and repaired in object storage", async () => {
  const storage = await storageAt(`s3://${await minio().newBucket()}/points`);
  const node = await openNode();
  const store = await openStore({ kv: node.kv });
  await Promise.all(range(0, 2_000).map((key) => store.set(key, "x".repeat(3_000))));
  for (let round = 0; round < INCREMENTS_MAX - 1; round++) {
    await Promise.all([store.delete(round), store.set(round + 1, round)]);
    await addPoint(node, storage);
  }
  await store.set("last", 1);
  const beforeCommit = async () => void (await addCheckedPoint(node, storage));
  await expectCode(() => addPoint(node, storage, { beforeCommit }), "BACKUP_FAILED");
  const newest = (await listPoints(storage))[INCREMENTS_MAX - 1]!;
  const expiry = { series: newest.clusterId, keepMs: 1, now: Date.now() };
  expect(await expirePoints(storage, expiry)).toBe(INCREMENTS_MAX - 1);
  await expirePoints(storage, { ...expiry, now: expiry.now + 1 });
  const own = await storageAt(newest.location);
  const files = (await manifestOf(newest)).keyspaces.flatMap(filesOf).map(({ file }) => file);
  expect(files).toHaveLength(INCREMENTS_MAX);
  expect((await namesIn(own)).filter((name) => name.startsWith("data/"))).toEqual(files);

  const other = await openNode();
  await other.fleet.admin.restore(storage.location);
  expect(await presentContent(other)).toEqual(await presentContent(node));
  await own.remove([files[3]!]);
  const restore = () => other.fleet.admin.restore(storage.location);
  expect((await expectCode(restore, "BACKUP_DAMAGED")).message).toContain(files[3]);
  expect(await addCheckedPoint(node, storage)).toMatchObject({ isFull: false });
});
