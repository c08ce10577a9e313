/** The `backup` option with an object store that stops answering. `minio` must be on the PATH. */
import { expect, test } from "vitest";
import { openStore, RaftFleet } from "../../../ts/index.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";
import { s3Environment } from "./support/minio.ts";
import { startFaultyProxy, useEnvironment, useMinio } from "./support/s3.ts";

const minio = useMinio();

test("a stalled upload delays neither calls nor close, and leaves no point", async () => {
  const to = `s3://${await minio().newBucket()}/points`;
  let [isStalling, stalled] = [false, 0];
  const proxy = await startFaultyProxy(minio().endpoint, (request) => {
    if (!isStalling || !request.startsWith("PUT") || !request.includes("/data/")) return undefined;
    stalled++;
    return "stall";
  });
  useEnvironment(s3Environment(proxy));
  const node = await openNode({ backup: { to, every: "1s" } });
  const store = await openStore({ kv: node.kv });
  await store.set("first", 1);
  await eventually("a point", async () => {
    await sleep(100);
    return (await node.fleet.admin.status()).restorePoints?.last?.keys === 1;
  });
  isStalling = true;
  await store.set("second", 2);
  await eventually("a stalled upload", () => stalled > 0);
  await store.set("third", 3);
  await node.close();
  // The request would have been repeated after ten seconds.
  expect(stalled).toBe(1);
  expect((await RaftFleet.admin.restorePoints(to)).at(-1)?.keys).toBe(1);
});
