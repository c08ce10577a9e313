/** The dashboard's assets, access control and stream on real nodes. */
import { request } from "node:http";
import { hostname } from "node:os";
import { describe, expect, test, vi } from "vitest";
import { keysOf } from "../../../ts/admin/dashboard/page/cells.ts";
import { HASHES } from "../../../ts/admin/dashboard/types.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { generatedAuthorization } from "../admin/support/requests.ts";
import { newClient, openCounts, startMembers } from "../clients/members.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf } from "../node/support/internals.ts";
import { metricOf } from "../node/support/metrics.ts";
import { counterModule, mapModule } from "../node/support/modules.ts";
import { newNode, openNode, QUICK } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { waitForShards } from "../node/support/waiting.ts";
import { openStream, waitForView } from "./support/stream.ts";

const TOKEN = "a-token-that-is-long-enough";
const PAGES = ["/", "/dashboard", "/dashboard/app.js", "/dashboard/style.css"];

/** Sends a request with the given Host header, as after DNS rebinding. */
function statusFor(address: string, host: string): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = { headers: { host, ...generatedAuthorization(address) } };
    const asking = request(`http://${address}/dashboard/stream`, options, (response) => {
      resolve(response.statusCode);
      response.destroy();
    });
    asking.on("error", reject);
    asking.end();
  });
}

describe("the page", () => {
  test("is self-contained and runs only its own script", async () => {
    const node = await openNode();
    const { address, url } = await node.fleet.dashboard({ port: 0 });
    expect(url).toMatch(new RegExp(`^http://${address}/dashboard#token=[\\w-]{32}$`));
    expect(address).toMatch(/^127\.0\.0\.1:/);
    for (const path of PAGES) {
      const response = await fetch(`http://${address}${path}`);
      expect(response.status, path).toBe(200);
      const policy = response.headers.get("content-security-policy") ?? "";
      expect(policy).toContain("default-src 'none'; script-src 'self'; style-src 'self'");
      expect(policy).not.toContain("unsafe");
      const text = (await response.text()).replaceAll("http://www.w3.org/2000/svg", "");
      expect(text.length).toBeGreaterThan(1000);
      expect(text).not.toMatch(/https?:\/\/|url\(|@import|srcset/);
    }
    const html = await (await fetch(url)).text();
    const asked = [...html.matchAll(/(?:src|href)="([^"#][^"]*)"/g)].map(([, target]) => target);
    expect(asked.filter((target) => !target?.startsWith("data:"))).toEqual([
      ...["dashboard/style.css", "dashboard/app.js"],
    ]);
    // No script or style within the HTML: the policy would not let it run.
    expect(html).not.toMatch(/<script>|<style|style="|\son\w+="/);
  });

  test("is also served by the admin server", async () => {
    const node = newNode({ admin: { port: 0 } });
    await node.fleet.activate("zone");
    const address = node.fleet.adminAddress as string;
    expect((await fetch(`http://${address}/dashboard`)).status).toBe(200);
    const { view } = await waitForView(address, () => true);
    expect(view).toMatchObject({ cluster: "raft-kv", ready: true, keyspaces: [] });
  });
});

describe("access control", () => {
  test("requires the token and exposes only the dashboard", async () => {
    const node = await openNode();
    const { address, url, close } = await node.fleet.dashboard({ port: 0, token: TOKEN });
    expect(url).toBe(`http://${address}/dashboard#token=${TOKEN}`);
    expect((await openStream(address)).status).toBe(401);
    expect((await openStream(address, `${TOKEN}x`)).status).toBe(401);
    const { view } = await waitForView(address, () => true, TOKEN);
    expect(view.node).toBe(await node.fleet.nodeName());
    const headers = { authorization: `Bearer ${TOKEN}`, "content-type": "application/json" };
    for (const path of ["/v1/status", "/v1/sysdump", "/metrics"]) {
      const answer = await fetch(`http://${address}${path}`, { headers });
      expect([path, answer.status]).toEqual([path, 404]);
    }
    const changed = { method: "POST", headers, body: '{"shard":"kv_0"}' };
    expect((await fetch(`http://${address}/v1/split`, changed)).status).toBe(404);
    await close();
    await close();
    await expect(openStream(address, TOKEN)).rejects.toThrow();
  });

  test("shows nothing without the token that it generated for its link", async () => {
    const node = await openNode();
    const { address, url } = await node.fleet.dashboard({ port: 0, data: true });
    expect((await fetch(`http://${address}/dashboard/stream`)).status).toBe(401);
    await waitForView(address, () => true, url.split("#token=")[1]);
  });

  test("rejects foreign Origin and Host headers", async () => {
    const node = await openNode();
    const { address } = await node.fleet.dashboard({ port: 0 });
    expect(await statusFor(address, "evil.example")).toBe(401);
    expect(await statusFor(address, address)).toBe(200);
    const headers = { origin: "http://evil.example", ...generatedAuthorization(address) };
    const foreign = await fetch(`http://${address}/dashboard/stream`, { headers });
    expect(foreign.status).toBe(401);
    expect(foreign.headers.get("access-control-allow-origin")).toBeNull();
  });

  test("requires a token on a public address, and rejects unusable options", async () => {
    const idle = newNode();
    await expectCode(() => idle.fleet.dashboard({ port: 0 }), "NOT_ACTIVE");
    const node = await openNode();
    const { fleet } = node;
    const everywhere = () => fleet.dashboard({ port: 0, host: "0.0.0.0" });
    const error = await expectCode(everywhere, "INVALID_OPTION");
    expect(error.message).toContain("dashboard.token");
    for (const wrong of [{ port: -1 }, { token: "short" }, { hots: "" }, null, 5]) {
      await expectCode(() => fleet.dashboard(wrong as never), "INVALID_OPTION");
    }
    const { address, url } = await fleet.dashboard({ port: 0, host: "0.0.0.0", token: TOKEN });
    const port = Number(address.split(":")[1]);
    expect(url).not.toContain("0.0.0.0");
    expect((await openStream(`127.0.0.1:${port}`)).status).toBe(401);
    await waitForView(`127.0.0.1:${port}`, () => true, TOKEN);
    await expectCode(() => fleet.dashboard({ port }), "ADDRESS_IN_USE");
  });
});

describe("the stream", () => {
  test("shows the README example's shards, splits and events", async () => {
    const node = await openNode(QUICK);
    const { address } = await node.fleet.dashboard({ port: 0 });
    const empty = await waitForView(address, () => true);
    expect(empty.view).toMatchObject({ keyspaces: [], marks: [], happenings: [] });
    await node.kv.registerKeyspace("kv", mapModule, null, { maxShards: 16, maxKeysPerShard: 100 });
    for (let at = 0; at < 200; at++) await node.kv.command("kv", `key-${at}`, { set: at });
    await waitForShards(node, "kv", 3);
    const { view } = await waitForView(address, ({ keyspaces, marks, happenings, sample }) => {
      const [kv] = keyspaces;
      const counted =
        kv?.keys === 200 &&
        keysOf(sample) === 200 &&
        kv.shards.every(({ leader }) => leader !== null);
      const told = happenings.filter(({ text }) => text.includes("gave half")).length === 2;
      return kv?.count === 3 && counted && told && marks.length === 2;
    });
    const name = await node.fleet.nodeName();
    const [kv] = view.keyspaces;
    const ranges = kv?.shards.map(({ start, end }) => [start, end]) ?? [];
    expect(ranges.map(([start]) => start)).toEqual(
      [0, ...ranges.map(([, end]) => end)].slice(0, 3),
    );
    expect(ranges.at(-1)?.[1]).toBe(HASHES);
    expect(kv?.shards.every(({ leader, keys }) => leader === name && keys !== null)).toBe(true);
    expect(view.marks.map(({ kind, keyspace }) => [kind, keyspace])).toEqual([
      ...[
        ["split", "kv"],
        ["split", "kv"],
      ],
    ]);
    expect(view.marks.map(({ hash }) => hash)).toContain(67_108_864);
    // Each split is reported once, by its coordinator, and each shard's leader once too.
    const texts = view.happenings.map(({ text }) => text);
    expect(texts.filter((text) => text.includes("kv_0 gave half"))).toHaveLength(1);
    expect(new Set(texts).size).toBe(texts.length);
    expect(view.sample.rates.commandsPerSecond).toBeGreaterThan(0);
    // A later viewer receives the history.
    const later = await waitForView(address, () => true);
    expect(later.past.samples.map(keysOf)).toContain(200);
  });

  test("includes schedules if there are any", async () => {
    const node = await openNode();
    const { address } = await node.fleet.dashboard({ port: 0 });
    const jobs = await node.kv.openSchedules("jobs");
    await jobs.run("tidy", { every: 86_400_000 }, () => undefined);
    const { view } = await waitForView(address, ({ schedules }) => schedules !== undefined);
    expect(view.schedules).toMatchObject({
      ...{ total: 1, inTrouble: 0, shown: [{ keyspace: "jobs", name: "tidy", trouble: null }] },
    });
    await node.kv.deregisterKeyspace("jobs");
    await waitForView(address, ({ schedules }) => schedules === undefined);
  });

  test("sums the transactions of all members", async () => {
    const { nodes } = await startCluster(2);
    await waitForActiveNodes(nodes, 2);
    for (const { kv } of nodes) {
      await kv.init();
      const counts = await kv.openKeyspace("counts", counterModule, null, { maxShards: 1 });
      await kv.atomic().command(counts, "a", "add").command(counts, "b", "add").commit();
    }
    const { address } = await nodes[0]!.fleet.dashboard({ port: 0 });
    await waitForView(address, ({ transactions }) => transactions?.commits === 2);
  });

  test("sums the calls of all members and clients, and derives a queue's rates", async () => {
    const { nodes, member, seeds } = await startMembers(2);
    const client = await newClient(seeds);
    const queue = await openQueue<boolean>("mail", { kv: client.kv });
    const counts = await openCounts(client);
    const { address } = await member.fleet.dashboard({ port: 0 });
    const { view } = await waitForView(address, ({ sample, queues }) => {
      return !sample.rates.isPartial && queues?.[0]?.perSecond !== undefined;
    });
    expect(view.sample.rates).toMatchObject({ members: 2, failuresPerSecond: 0 });
    expect(view.nodes.map(({ host }) => host)).toEqual([hostname(), hostname()]);
    expect(view.clients).toMatchObject({ total: 1, shown: [{ pid: process.pid }] });

    const seen = Promise.all([
      waitForView(address, ({ sample }) => sample.rates.failureCode === "NO_SUCH_KEYSPACE"),
      waitForView(address, ({ sample }) => sample.rates.transactionsPerSecond! > 0),
      waitForView(address, ({ queues }) => queues![0]!.perSecond!.completed > 0),
      waitForView(address, ({ queues }) => queues![0]!.perSecond!.failed > 0),
    ]);
    await expectCode(() => nodes[1]!.kv.query("nowhere", "a", "get"), "NO_SUCH_KEYSPACE");
    await client.kv.atomic().command(counts, "a", "add").command(counts, "b", "add").commit();
    for (const fails of [false, false, false, true])
      await queue.add(fails, { attempts: 2, backoff: 0 });
    await using _ = queue.work(({ data: fails }) => {
      if (fails) throw new Error("no such mailbox");
    });
    await seen;
    const totals = async () => {
      const text = await member.metrics();
      return ["completed", "failed", "failed_attempts"].map((it) =>
        metricOf(text, `queue_${it}_total`),
      );
    };
    await expect.poll(totals).toEqual([3, 1, 2]);
  });

  test("ends when the node stops and is available again after a restart", async () => {
    const node = newNode();
    await node.fleet.activate("zone");
    const { address, close } = await node.fleet.dashboard({ port: 0 });
    const response = await openStream(address);
    const read = response.text();
    await node.close();
    expect(await read).toMatch(/^event: past\n/);
    const away = await openStream(address);
    expect([away.status, await away.json()]).toMatchObject([
      503,
      { error: { code: "NOT_ACTIVE" } },
    ]);
    await node.fleet.activate("zone");
    await waitForView(address, ({ ready }) => ready);
    await close();
  });

  test("shows the problems and warnings of status, without confirming any leader", async () => {
    const { nodes } = await startCluster(2);
    await waitForActiveNodes(nodes, 2);
    const [first] = nodes as [RaftKVNode];
    for (const node of nodes) await node.kv.init();
    await first.kv.openKeyspace("orders", counterModule, null, { maxShards: 1 });
    const { address } = await first.fleet.dashboard({ port: 0 });
    const { view } = await waitForView(address, ({ problems = [] }) =>
      /^only node \S+ has the code of .*orders[^|]*$/.test(problems.join("|")),
    );
    const { healthy, problems, warnings } = await first.fleet.admin.status();
    expect(view).toMatchObject({ healthy, problems, warnings });

    // A confirmation would wake an idle group.
    const core = coreOf(first);
    const confirmed = vi.spyOn(
      core.host.replica(core.fleet.groups.get("orders_0")!.id)!,
      "confirmed",
    );
    await waitForView(address, ({ at }) => at > view.at + 2_000);
    expect(confirmed).not.toHaveBeenCalled();
    await first.fleet.admin.status();
    expect(confirmed).toHaveBeenCalled();
  });

  test("shows a cluster's zones, leaders and lost nodes, from any node", async () => {
    const { nodes } = await startCluster(3);
    await waitForActiveNodes(nodes, 3);
    const policy = { maxShards: 1 };
    for (const node of nodes) {
      await node.kv.init();
      await node.kv.openKeyspace("counts", counterModule, null, policy);
      // With one replica, the serving node has none and must poll its peers for the leader.
      await node.kv.openKeyspace("single", counterModule, null, policy, { replicas: 1 });
    }
    await waitForPlacement(nodes);
    const names = await Promise.all(nodes.map(({ fleet }) => fleet.nodeName()));
    const holder = names.indexOf((await nodes[0]?.fleet.whereisLeader("single_0")) as string);
    const serving = nodes[(holder + 1) % 3] as RaftKVNode;
    const { address } = await serving.fleet.dashboard({ port: 0 });
    const { view } = await waitForView(address, ({ groups, nodes: shown }) => {
      const led = groups.every(({ leader, members }) => members.includes(leader ?? ""));
      return led && shown.every(({ health }) => health === "active");
    });
    expect(view.nodes.map(({ zone }) => zone)).toEqual(["a", "b", "c"]);
    expect(view.groups.map(({ name }) => name)).toEqual([
      ...["RaftFleet.Fleet", "RaftKV.Keyspaces", "counts_0", "single_0"],
    ]);
    expect(view.nodes.reduce((sum, { leads }) => sum + leads, 0)).toBe(view.groups.length);
    const lost = names[holder];
    await nodes[holder]?.close();
    const after = await waitForView(address, (now) =>
      now.nodes.some(({ name, health }) => name === lost && health === "unreachable"),
    );
    expect(after.view.nodes.find(({ name }) => name === lost)?.zone).toBe("abc"[holder]);
    await waitForView(address, ({ groups }) =>
      groups.some(({ name, state }) => name === "single_0" && state === "no leader"),
    );
  });
});
