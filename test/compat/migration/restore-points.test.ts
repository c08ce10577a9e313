/** Restore points of every released format can be listed and restored. */
import { expect, it } from "vitest";
import { listPoints } from "../../../ts/backup/points/catalog.ts";
import { DirectoryStorage } from "../../../ts/backup/storage/directory.ts";
import { openStore } from "../../../ts/index.ts";
import { registerModule } from "../../integration/node/support/modules.ts";
import { openNode, scratchDirectory } from "../../integration/node/support/nodes.ts";
import { unpackSample } from "./samples.mjs";

it("restores points of format 1", async () => {
  const location = unpackSample("points-format-1.json.br", scratchDirectory());
  const points = await listPoints(new DirectoryStorage(location));
  expect(points.at(-1)).toMatchObject({ isFull: false, keys: 95 });
  const { kv, fleet } = await openNode();
  await fleet.bindGroupModule("register", registerModule);
  const store = await openStore({ kv });
  const some = () => store.getMany([0, 1, 4, 5, 9]);

  await fleet.admin.restore(location);
  expect(await some()).toEqual(["third", undefined, "second", undefined, "first"]);
  expect(await store.ttl(4)).toBeGreaterThan(0);
  expect(await store.increment("count", 1, { id: "once" })).toBe(1);
  expect(await fleet.query("register", "read")).toBe(7);

  const time = points.find(({ keys }) => keys >= 100)?.time;
  await fleet.admin.restore(points[0]?.location as string, { time, exact: true });
  expect(await some()).toEqual(Array(5).fill("first"));
});
