/** `connect`: calls, errors and closing. */

import { expect, it, vi } from "vitest";
import { pause } from "../../../ts/base/flow/deadline.ts";
import { resolveClientOptions } from "../../../ts/config/options/client-options.ts";
import { connect } from "../../../ts/index.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf, gatewayCoreOf } from "../node/support/internals.ts";
import { counterModule, registerModule } from "../node/support/modules.ts";
import { newNode, openNode } from "../node/support/nodes.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { collect, shardNames } from "../node/support/waiting.ts";
import {
  CLIENT_SECRET,
  newClient,
  ONE_SHARD,
  openCounts,
  SECRET,
  startMembers,
} from "./members.ts";

failOnUnhandledErrors();

const SECRETS = { secret: SECRET, clientSecret: CLIENT_SECRET };

it.each(["secret", "clientSecret"] as const)(
  "uses a keyspace with %s, without joining",
  async (name) => {
    const { member, seeds } = await startMembers(1, SECRETS);
    const { nodes } = coreOf(member).fleet;
    const client = await newClient(seeds, { [name]: SECRETS[name] });
    expect(await client.kv.command("counts", "a", "add")).toBe(1);
    const counts = await openCounts(client);
    expect(await counts.command("b", "add", { id: "once" })).toBe(1);
    expect(await counts.command("b", "add", { id: "once" })).toBe(1);
    await counts.commandOnAllKeys("add");
    await client.kv.commandOnAllKeysInShard("counts_0", "add");
    expect(await counts.query("a", "get")).toBe(3);
    expect(await counts.query("b", "get", { consistency: "stale" })).toBe(3);
    expect((await collect(counts.keys())).sort()).toEqual(["a", "b"]);
    expect(await client.kv.listKeysInShard("counts_0")).toHaveLength(2);
    expect(await counts.shards()).toMatchObject([{ keys: 2, state: "serving" }]);
    expect(await shardNames(client, "counts")).toEqual(["counts_0"]);
    expect(await client.kv.listKeyspaces()).toEqual(["counts"]);
    expect(await client.kv.getKeyspacePolicy("counts")).toMatchObject(ONE_SHARD);
    const waiting = counts.waitFor("a", "get", (count) => count === 4);
    await member.kv.command("counts", "a", "add");
    expect(await waiting).toBe(4);
    expect(coreOf(member).fleet.nodes).toEqual(nodes);
  },
);

it("rejects wrong credentials and a wrong cluster name without retrying", async () => {
  const { seeds } = await startMembers(1, SECRETS);
  const attempt = (options: object) => () =>
    newClient(seeds, { connectTimeout: 3_600_000, ...options });
  for (const options of [{ secret: `${SECRET}?` }, { clientSecret: `${SECRET}?` }, {}]) {
    const { message } = await expectCode(attempt(options), "INVALID_OPTION");
    expect(message).toMatch(/secret/i);
    expect(message).not.toContain(SECRET);
  }
  await expectCode(attempt({ secret: SECRET, clusterName: "other" }), "CLUSTER_MISMATCH");
});

it("names unreachable seeds, and waits for one that is starting", async () => {
  const seeds = await freeAddresses(2);
  const { message } = await expectCode(
    () => newClient(seeds, { connectTimeout: 200 }),
    "NO_LEADER",
  );
  for (const seed of seeds) expect(message).toContain(seed);
  const connecting = newClient(seeds);
  const member = newNode({ listen: seeds[1] });
  await member.fleet.activate("zone");
  const early = await expectCode(() => newClient(seeds, { connectTimeout: 2_000 }), "NO_LEADER");
  expect(early.message).toContain("init()");
  await member.kv.init();
  expect(await (await connecting).kv.listKeyspaces()).toEqual([]);
});

it("explains an advertised address that cannot be reached", async () => {
  const [listen = "", advertise] = await freeAddresses(2);
  await openNode({ listen, advertise });
  const error = await expectCode(() => newClient([listen], { connectTimeout: 3_000 }), "NO_LEADER");
  expect(error.message).toContain(`advertises (${advertise})`);
});

it("rejects invalid options", async () => {
  const seeds = await freeAddresses(1);
  const extras = [{ dataDir: "." }, { connectTimeout: 0 }, { clientSecret: "short" }, SECRETS];
  const invalid = [null, "a", { seeds: [] }, { seeds: seeds[0] }, { seeds: ["no port"] }];
  for (const options of [...invalid, ...extras.map((extra) => ({ seeds, ...extra }))])
    await expectCode(() => connect(options as never), "INVALID_OPTION");
});

it("takes only a client's settings from a member's environment", () => {
  const settings = resolveClientOptions(
    {},
    {
      RAFT_KV_SEEDS: "a:1,b:2",
      RAFT_KV_CLUSTER: "shop",
      RAFT_KV_LISTEN: "a:1",
      RAFT_KV_DATA_DIR: "/data",
      RAFT_KV_SECRET: SECRET,
      RAFT_KV_CLIENT_SECRET: `${CLIENT_SECRET},${CLIENT_SECRET}2`,
    },
  );
  expect(settings).toMatchObject({
    seeds: ["a:1", "b:2"],
    clusterName: "shop",
    listen: undefined,
    dataDir: ":memory:",
    secret: { count: 2 },
  });
});

it("rejects code and options that no member would run", async () => {
  const { member, seeds } = await startMembers(1);
  const { kv } = await newClient(seeds);
  await expectCode(
    () => kv.openKeyspace("other", counterModule, null, ONE_SHARD),
    "MODULE_NOT_BOUND",
  );
  await expectCode(() => kv.query("other", "a", "get"), "NO_SUCH_KEYSPACE");
  await expectCode(
    () => kv.registerKeyspace("counts", counterModule, null, ONE_SHARD),
    "ALREADY_REGISTERED",
  );
  const hook = { onCommandCommitted: () => undefined };
  const hooked = await expectCode(
    () => kv.openKeyspace("counts", counterModule, hook, ONE_SHARD),
    "INVALID_MODULE",
  );
  expect(hooked.message).toContain("hooks run on members");
  await expectCode(
    () => kv.bindKeyspace("counts", counterModule, null, { expiry: { after: 1_000 } }),
    "INVALID_OPTION",
  );

  await member.close();
  await member.fleet.activate("a");
  await member.kv.init();
  const later = await newClient(seeds);
  await expectCode(() => later.kv.command("counts", "a", "add"), "MODULE_NOT_BOUND");
});

it("rejects member-only operations and stays usable", async () => {
  const { kv, fleet } = await newClient((await startMembers(1)).seeds);
  for (const operation of [
    () => kv.deregisterKeyspace("counts"),
    () => kv.setKeyspacePolicy("counts", ONE_SHARD),
    () => kv.setKeyspaceOptions("counts", { replicas: 1 }),
    () => fleet.activate("zone", { dataDir: ":memory:" }),
    () => fleet.deactivate(),
    () => fleet.activeNodes(),
    () => fleet.addConsensusGroup("group", 1, { module: registerModule }),
    () => fleet.command("group", null),
    () => fleet.query("group", null),
    () => fleet.admin.split("counts_0"),
  ])
    await expectCode(operation, "ACCESS_DENIED");
  await expect(kv.setKeyspacePolicy("counts", ONE_SHARD)).rejects.toThrow("serve --module");
  expect(await kv.command("counts", "a", "add")).toBe(1);
});

it("completes a command on close that waits for a slow atomic operation", async () => {
  const client = await newClient((await startMembers(1)).seeds);
  const counts = await openCounts(client);
  await client.kv.atomic().command(counts, "a", "add").commit();
  const { coordinator } = gatewayCoreOf(client);
  const attempt = coordinator.attempt.bind(coordinator);
  vi.spyOn(coordinator, "attempt").mockImplementationOnce(async (...given) => {
    // Longer than the grace period of one second.
    await pause(1_500);
    return attempt(...given);
  });
  const calls = [
    client.kv.atomic().command(counts, "a", "add").commit(),
    counts.command("a", "add"),
  ];
  const [results] = await Promise.all([Promise.all(calls), client.close()]);
  expect(results).toEqual([[2], 3]);
});

it("completes commands in flight on close, and ends waits and watches", async () => {
  const client = await newClient((await startMembers(1)).seeds);
  const counts = await openCounts(client);
  const ended = [
    expectCode(() => counts.waitFor("a", "get", () => false), "CLOSED"),
    expectCode(() => collect(counts.watch()), "CLOSED"),
  ];
  const commands = Array.from({ length: 500 }, () => counts.command("a", "add"));
  await Promise.all([client[Symbol.asyncDispose](), client.close()]);
  expect(await Promise.all(commands)).toEqual(commands.map((_, at) => at + 1));
  await Promise.all(ended);
  await expectCode(() => counts.command("a", "add"), "CLOSED");
  await expectCode(() => client.kv.listKeyspaces(), "CLOSED");
  await expectCode(() => openCounts(client), "CLOSED");
});
