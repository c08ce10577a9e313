/** The lag of consumers in the status, the CLI and the metrics, and `raft-kv streams`. */
import { expect, test } from "vitest";
import { openStreams } from "../../../ts/parts/index.ts";
import { READ_TOKEN, TOKEN } from "../admin/support/requests.ts";
import { openNode } from "../node/support/nodes.ts";
import { json, raftKv } from "./support.ts";

test("shows each consumer's lag, and removes streams and consumers after confirmation", async () => {
  const { kv, fleet } = await openNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  const run = (words: string, token = TOKEN) =>
    raftKv(words.split(" "), { RAFT_KV_CONNECT: fleet.adminAddress!, RAFT_KV_ADMIN_TOKEN: token });
  const streams = await openStreams("changes", { kv, keep: "7d" });
  for (const name of ["warehouse", 'odd"\u001b[2J']) {
    await using consumer = streams.consume(name, () => {});
    await consumer.ready;
  }
  await Promise.all(["a", "a", "b"].map((stream) => streams.append(stream, 1)));
  const row = /^changes +7 ?d\w* +warehouse +3 +2 +0$/m;
  expect((await run("streams status", READ_TOKEN)).output).toMatch(row);
  const { output } = await run("status");
  expect(output).toMatch(row);
  expect(output).not.toContain("\u001b[2J");
  const views = [{ keyspace: "changes", status: await streams.status(), error: null }];
  expect(await json(run("streams status changes --json"))).toEqual(views);
  expect((await fleet.admin.status()).streams).toEqual(views);
  expect(await fleet.metrics()).toContain(
    'raftkv_stream_consumer_lag{keyspace="changes",consumer="warehouse"} 3\n',
  );

  expect((await run("streams remove changes a")).errors).toContain("pass --yes");
  expect((await run("streams remove changes a -y", READ_TOKEN)).errors).toContain("ACCESS_DENIED");
  expect(await run("streams remove changes a -y")).toMatchObject({
    code: 0,
    output: "Removed the stream a.\n",
  });
  expect(await json(run("streams remove changes a -y --json"), 1)).toEqual({ existed: false });
  expect(await json(run("streams remove-consumer changes warehouse -y --json"))).toEqual({
    existed: true,
  });
  expect((await streams.status()).consumers).toMatchObject([{ lag: 1 }]);
  await kv.openSchedules("other");
  expect((await run("streams status other")).errors).toContain("holds no streams");
  expect((await run("index drop changes due -y")).errors).toContain("belongs to the part streams");
});
