/** `raft-kv drop-keyspace` against a real node. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { READ_TOKEN, TOKEN } from "../admin/support/requests.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode, scratchDirectory } from "../node/support/nodes.ts";
import { json, raftKv } from "./support.ts";

test("drops a restored copy, but a keyspace of the application only by force", async () => {
  const { kv, fleet } = await openNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  const run = (words: string, token = TOKEN) =>
    raftKv(["drop-keyspace", ...words.split(" ")], {
      RAFT_KV_CONNECT: fleet.adminAddress!,
      RAFT_KV_ADMIN_TOKEN: token,
    });
  const names = async () => (await fleet.admin.keyspaces()).map(({ name }) => name);
  await (await openStore({ kv })).set("a", 1);
  await (await kv.openKeyspace("orders", counterModule)).command("a", "add");
  const backup = join(scratchDirectory(), "backup");
  await fleet.admin.backup(backup);
  await fleet.admin.restore(backup, { keyspaces: ["orders"], as: "copy" });

  const refusals = await Promise.all([
    run("copy"),
    run("copy --yes", READ_TOKEN),
    run("copi --yes"),
    run("orders --yes"),
    run("store --yes"),
  ]);
  expect(refusals.map(({ code }) => code)).not.toContain(0);
  expect(refusals.map(({ errors }) => errors)).toEqual([
    expect.stringContaining("pass --yes"),
    expect.stringMatching(/token|access/),
    expect.stringContaining("copy"),
    expect.stringContaining("--force"),
    expect.stringContaining("--force"),
  ]);
  expect(await names()).toEqual(["copy", "orders", "store"]);

  expect(await run("copy --yes")).toMatchObject({ code: 0, output: "dropped the keyspace copy\n" });
  expect(await json(run("orders --force --yes --json"))).toMatchObject({ dropped: true });
  expect(await names()).toEqual(["store"]);
});
