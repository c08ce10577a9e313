/** The queue routes, their access levels and the queue metrics. */
import { describe, expect, test, vi } from "vitest";
import { DATA_PATHS } from "../../../ts/admin/dashboard/types.ts";
import type { JobsView, JobView } from "../../../ts/admin/queues/types.ts";
import type { RaftKVNode } from "../../../ts/index.ts";
import { openQueue } from "../../../ts/parts/index.ts";
import { JobEditor } from "../../../ts/parts/queue/edits.ts";
import { waitForView } from "../dashboard/support/stream.ts";
import { startCluster, waitForActiveNodes } from "../node/support/cluster.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";
import { waitForPlacement } from "../node/support/placement.ts";
import { eventually } from "../node/support/waiting.ts";
import { queueWithDeadJobs } from "./support/queues.ts";
import { post, READ_TOKEN, sendRequest, TOKEN } from "./support/requests.ts";

const DATA_TOKEN = "one-that-opens-the-data";
const ADMIN = { admin: { port: 0 } };
const bearer = (token: string) => ({ authorization: `Bearer ${token}` });

async function call<T>(node: RaftKVNode, operation: string, args: object = {}): Promise<T> {
  const { status, text } = await post(node, `/v1/${operation}`, { keyspace: "mail", ...args });
  expect(status, text).toBe(200);
  return JSON.parse(text);
}

/** Waits for a scrape that has this line. A busy node may answer with the previous status. */
function waitForMetric(node: RaftKVNode, line: string): Promise<string> {
  return eventually(line, async () => {
    const { text } = await sendRequest(node, "/metrics");
    return text.includes(`\n${line}\n`) && text;
  });
}

describe("routes", () => {
  test.each([3, 3_000])("edit one of %d jobs only as it was seen", async (count) => {
    const node = await openNode(ADMIN);
    const queue = await openQueue("mail", { kv: node.kv });
    // The last of many jobs is in the archive.
    const data = "x".repeat(1_000);
    await queue.addMany(Array.from({ length: count }, (_, at) => ({ id: `job-${at}`, data })));
    const id = `job-${count - 1}`;
    const { addedAt } = await call<JobView>(node, "queue/job", { id });
    const edit = (action: string, seen: object) => call(node, `queue/${action}`, { id, ...seen });
    for (const action of ["remove", "cancel"]) {
      expect(await edit(action, { state: "dead", addedAt })).toEqual({ changed: 0 });
      const earlier = new Date(0).toJSON();
      expect(await edit(action, { state: "waiting", addedAt: earlier })).toEqual({ changed: 0 });
    }
    expect(await edit("cancel", { state: "waiting", addedAt })).toEqual({ changed: 1 });
    expect(await edit("retry", { state: "dead", addedAt })).toEqual({ changed: 1 });

    // The job fails between the route's lookup and its edit.
    const { edit: original } = JobEditor.prototype;
    const race = vi.spyOn(JobEditor.prototype, "edit");
    race.mockImplementationOnce(async function (this: JobEditor, ...args) {
      race.mockRestore();
      await queue.cancel(id);
      return original.apply(this, args);
    });
    expect(await edit("remove", { state: "waiting" })).toEqual({ changed: 0 });
    expect(await edit("remove", { state: "dead" })).toEqual({ changed: 1 });
    const refused = await post(node, "/v1/queue/remove", { keyspace: "mail", id, state: "gone" });
    expect([refused.status, refused.text]).toEqual([400, expect.stringContaining("state must be")]);
  });

  test("monitoring does not count its own reads as queries", async () => {
    const node = await openNode(ADMIN);
    await queueWithDeadJobs(node, 1);
    const { calls } = await node.fleet.admin.status();
    await waitForMetric(node, 'raftkv_queue_jobs{keyspace="mail",state="dead"} 1');
    await waitForView(node.fleet.adminAddress!, ({ queues }) => queues[0]?.perSecond !== undefined);
    expect((await node.fleet.admin.status()).calls?.queries).toBe(calls?.queries);
  });

  test("manage a queue through a node that has not opened it", async () => {
    const { nodes } = await startCluster(2, ADMIN);
    await waitForActiveNodes(nodes, 2);
    for (const { kv } of nodes) await kv.init();
    const [owner, node] = nodes as [RaftKVNode, RaftKVNode];
    const queue = await queueWithDeadJobs(owner, 7, { data: new Map([[1n, "a"]]) });
    await eventually("the queue is known", async () => (await node.kv.listKeyspaces()).length > 0);
    expect(await call(node, "queues")).toMatchObject([{ keyspace: "mail", status: { dead: 7 } }]);
    const first = await call<JobsView>(node, "queue/jobs", { limit: 4 });
    const second = await call<JobsView>(node, "queue/jobs", { limit: 4, cursor: first.cursor });
    expect(second.cursor).toBeNull();
    expect(new Set([...first.jobs, ...second.jobs].map(({ id }) => id)).size).toBe(7);
    expect(await call(node, "queue/job", { id: "job-0" })).toMatchObject({
      ...{ id: "job-0", state: "dead", attempts: 1 },
      error: expect.stringContaining("no such mailbox"),
      data: { $map: [[{ $bigint: "1" }, "a"]] },
    });
    expect(await call(node, "queue/job", { id: "other" })).toBeNull();

    expect(await call(node, "queue/retry", { id: "job-0" })).toEqual({ changed: 1 });
    expect(await call(node, "queue/retry", { id: "job-0" })).toEqual({ changed: 0 });
    expect(await call(node, "queue/remove", { id: "job-1" })).toEqual({ changed: 1 });
    expect(await call(node, "queue/pause")).toEqual({ paused: true });
    expect(await queue.counts()).toMatchObject({ waiting: 1, dead: 5, paused: true });
    expect(await call(node, "queue/retry-dead")).toEqual({ changed: 5 });
    expect(await call(node, "queue/resume")).toEqual({ paused: false });
    expect(await queue.counts()).toMatchObject({ waiting: 6, dead: 0, paused: false });
    const waiting = await call<JobsView>(node, "queue/jobs", { state: "waiting" });
    expect(waiting.jobs).toHaveLength(6);
  });

  test("reach the jobs that a large queue stores under separate keys", async () => {
    const node = await openNode(ADMIN);
    await queueWithDeadJobs(node, 1_500, { data: "x".repeat(2_000) });
    await eventually("the queue has more keys", async () => {
      return (await node.fleet.admin.keys("mail", { limit: 2 })).keys.length > 1;
    });
    expect((await call<JobsView>(node, "queue/jobs", { limit: 1_000 })).jobs).toHaveLength(1_000);
    expect(await call(node, "queue/remove", { id: "job-3" })).toEqual({ changed: 1 });
    expect(await call(node, "queue/retry-dead")).toEqual({ changed: 1_499 });
    expect(await call(node, "queues")).toMatchObject([
      { status: { waiting: 1_499, dead: 0, oldestWaitingAge: expect.any(Number) } },
    ]);
  });

  test("reject bad input and other keyspaces, and then change nothing", async () => {
    const node = await openNode(ADMIN);
    const queue = await queueWithDeadJobs(node, 1);
    await node.kv.registerKeyspace("kv", mapModule, null, { maxShards: 1 });
    const cases: readonly (readonly [string, object, number, string])[] = [
      ["queue/pause", { keyspace: "kv" }, 400, "kv is not a queue"],
      ["queues", { keyspace: "kv" }, 400, "kv is not a queue"],
      ["queue/pause", { keyspace: "mails" }, 404, "Did you mean mail?"],
      ["queue/remove", {}, 400, "id must be a non-empty string"],
      ["queue/retry", { id: 1 }, 400, "id must be a non-empty string"],
      ["queue/remove-dead", { id: "job-0" }, 400, 'takes no argument "id"'],
      ["queue/jobs", { state: "lost" }, 400, "state must be one of"],
      ["queue/jobs", { limit: 1_001 }, 400, "from 1 to 1000"],
      ["queue/jobs", { cursor: "x" }, 400, "cursor"],
    ];
    for (const [operation, args, status, message] of cases) {
      const answer = await post(node, `/v1/${operation}`, { keyspace: "mail", ...args });
      expect([answer.status, answer.json().error.message]).toEqual([
        status,
        expect.stringContaining(message),
      ]);
    }
    expect((await node.fleet.admin.keys("kv")).keys).toEqual([]);
    expect(await queue.counts()).toMatchObject({ dead: 1, paused: false });
    expect(await call(node, "queue/remove-dead")).toEqual({ changed: 1 });
  });

  test("the read-only token sees counts, but no jobs, and changes nothing", async () => {
    const tokens = { token: TOKEN, readToken: READ_TOKEN, dataToken: DATA_TOKEN };
    const node = await openNode({ admin: { port: 0, ...tokens } });
    const queue = await queueWithDeadJobs(node, 1, { data: "private", error: "private" });
    const { address: monitoring } = await node.fleet.dashboard({ port: 0 });
    const body = { keyspace: "mail" };
    for (const path of [...Object.values(DATA_PATHS), "/v1/queue/jobs", "/v1/queue/job"]) {
      expect((await post(node, path, body, bearer(READ_TOKEN))).status, path).toBe(401);
      expect([403, 404], path).toContain((await post(monitoring, path, body)).status);
    }
    expect(await queue.counts()).toMatchObject({ dead: 1, paused: false });
    const headers = bearer(READ_TOKEN);
    const { view } = await waitForView(
      node.fleet.adminAddress!,
      ({ queues }) => queues?.[0]?.status?.dead === 1,
      READ_TOKEN,
    );
    expect(JSON.stringify(view)).not.toMatch(/private|job-0/);
    for (const path of ["/v1/queues", "/metrics"]) {
      const { status, text } = await sendRequest(node, path, { headers });
      expect([status, /private|job-0/.test(text)]).toEqual([200, false]);
    }
    expect((await post(node, DATA_PATHS.jobs, body, bearer(DATA_TOKEN))).text).toContain("private");
    expect((await post(node, DATA_PATHS.pause, body, bearer(DATA_TOKEN))).status).toBe(200);
  });
});

describe("metrics", () => {
  test("report job counts and the oldest job's age until the queue is removed", async () => {
    const node = await openNode(ADMIN);
    const queue = await queueWithDeadJobs(node, 2);
    await openQueue("empty", { kv: node.kv });
    const before = Date.now();
    await queue.addMany([{ data: 1 }, { data: 2 }, { data: 3 }, { data: 4, delay: 3_600_000 }]);
    await queue.pause();
    const text = await waitForMetric(node, 'raftkv_queue_paused{keyspace="mail"} 1');
    for (const [state, count] of Object.entries({ waiting: 3, delayed: 1, active: 0, dead: 2 })) {
      expect(text).toContain(`raftkv_queue_jobs{keyspace="mail",state="${state}"} ${count}\n`);
    }
    await waitForMetric(node, 'raftkv_queue_oldest_waiting_seconds{keyspace="empty"} 0');
    const age = await eventually("the oldest job has waited", async () => {
      const found = /oldest_waiting_seconds\{keyspace="mail"\} (\S+)/.exec(await node.metrics());
      return Number(found?.[1]) >= 0.05 && Number(found?.[1]);
    });
    expect(age).toBeLessThanOrEqual((Date.now() - before) / 1000 + 1);
    await node.kv.deregisterKeyspace("mail");
    expect(await node.metrics()).not.toContain('raftkv_queue_up{keyspace="mail"}');
  });

  test("survive the loss of a queue's majority", async () => {
    const { nodes } = await startCluster(3, ADMIN);
    await waitForActiveNodes(nodes, 3);
    for (const { kv } of nodes) await kv.init();
    for (const { kv } of nodes) await openQueue("mail", { kv });
    await waitForPlacement(nodes);
    const [node, ...others] = nodes as [RaftKVNode, ...RaftKVNode[]];
    await waitForMetric(node, 'raftkv_queue_up{keyspace="mail"} 1');
    await Promise.all(others.map((other) => other.close()));
    const text = await waitForMetric(node, 'raftkv_queue_up{keyspace="mail"} 0');
    expect(text).toContain("raftkv_groups_without_leader");
    expect(text).not.toContain("raftkv_queue_jobs{");
  });
});
