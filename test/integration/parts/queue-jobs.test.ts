/** Looking at jobs, waiting for their results, and adding them in transactions. */
import { expect, it, vi } from "vitest";
import { defineValue } from "../../../ts/index.ts";
import { JobFailedError, openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { expectCode } from "../node/support/errors.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, settle, waitUntilDrained } from "./idle-queue.ts";

const MINUTE = 60_000;

const stock = defineValue({
  commands: {
    sell(left: number = 1, _size, _article: string) {
      if (left === 0) throw new Error("sold out");
      return [left - 1, 1, left - 1, 1];
    },
  },
  queries: { left: (left) => [left, 1] },
});

it("describes a job in each state", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const queue = await openQueue<string>("jobs", { kv: cluster.nodes[0]!.kv });
  expect(await queue.status()).toEqual({ ...EMPTY_COUNTS, oldestWaitingAge: null });
  const { id } = await queue.add("video", { delay: MINUTE, priority: 2, keepResult: MINUTE });
  const job = { id, data: "video", priority: 2, attempts: 0, addedAt: expect.any(Date) };
  const delayed = (await queue.get(id))!;
  expect(delayed).toEqual({
    ...job,
    state: "delayed",
    runAt: new Date(+delayed.addedAt! + MINUTE),
  });
  expect((await queue.status()).oldestWaitingAge).toBeNull();

  cluster.advanceTime(11 * MINUTE);
  expect(await queue.list("waiting")).toEqual({ jobs: [{ ...job, state: "waiting" }] });
  expect(await queue.list("delayed")).toEqual({ jobs: [] });
  expect(Math.floor((await queue.status()).oldestWaitingAge! / MINUTE)).toBe(10);

  let finish = (): void => undefined;
  await using _ = queue.work(async ({ updateProgress }) => {
    await expectCode(() => updateProgress("x".repeat(5_000)), "INVALID_OPTION");
    await expect(async () => updateProgress("x".repeat(5_000))).rejects.toThrow("report that key");
    await updateProgress({ frames: 7 });
    await new Promise<void>((resolve) => {
      finish = resolve;
    });
    return new Date(5);
  });
  const active = { ...job, state: "active", startedAt: expect.any(Date), progress: { frames: 7 } };
  await expect.poll(() => queue.list("active")).toEqual({ jobs: [active] });
  const result = queue.waitForResult(id);
  await vi.waitUntil(async () => {
    finish();
    return (await queue.counts()).active === 0;
  });
  expect(await result).toEqual(new Date(5));
  const completed = { state: "completed", result: new Date(5), finishedAt: expect.any(Date) };
  expect(await queue.get(id)).toEqual({ ...job, ...completed });
  expect(await queue.counts()).toEqual(EMPTY_COUNTS);

  cluster.advanceTime(MINUTE);
  expect(await queue.get(id)).toBeUndefined();
  await expectCode(() => queue.waitForResult(id), "NOT_FOUND");
});

it("ends a wait for a result that cannot come", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<string>("jobs", { kv });
  const keep = { keepResult: MINUTE, attempts: 1 };
  await queue.addMany([
    ...["throws", "function", "large", "removed"].map((id) => ({ id, data: id, ...keep })),
    { id: "plain", data: "plain" },
  ]);
  await expectCode(() => queue.waitForResult("plain"), "INVALID_OPTION");
  const signal = AbortSignal.timeout(10);
  await expectCode(() => queue.waitForResult("throws", { signal }), "ABORTED");
  const removed = expectCode(() => queue.waitForResult("removed"), "NOT_FOUND");
  await queue.remove("removed");
  await removed;
  await using _ = queue.work(({ data }) => {
    if (data === "throws") throw new Error("no paper");
    return data === "large" ? "x".repeat(2_000_000) : () => 1;
  });
  await expect(queue.waitForResult("throws")).rejects.toThrow(JobFailedError);
  await expect(queue.waitForResult("throws")).rejects.toThrow("no paper");
  await expect(queue.waitForResult("function")).rejects.toThrow("result cannot be stored");
  await expect(queue.waitForResult("large")).rejects.toThrow("the limit is");
  await waitUntilDrained(queue);
  expect((await queue.counts()).dead).toBe(3);
});

it("waits for an archived job, and for results larger than one command", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<string>("jobs", { kv, lease: 60_000 });
  for (let job = 0; job < 5; job++) await queue.add("x".repeat(900_000));
  const added = await queue.addMany(Array(20).fill({ data: "small", keepResult: MINUTE }));
  await queue.add("x".repeat(900_000));
  await settle(queue);
  const results = Promise.all(added.map(({ id }) => queue.waitForResult<string>(id)));
  await using _ = queue.work(() => "y".repeat(1_000_000), { concurrency: 30 });
  expect((await results).map(({ length }) => length)).toEqual(Array(20).fill(1_000_000));
});

it("rejects invalid arguments", async () => {
  const queue = await openQueue("jobs", { kv: (await openNode()).kv });
  await queue.addMany([{ data: 1 }, { data: 2 }]);
  const { cursor } = await queue.list("waiting", { limit: 1 });
  for (const call of [
    () => queue.get(1 as never),
    () => queue.list("failed" as never),
    () => queue.list("dead", { cursor }),
    ...[0, 1_001, "1"].map((limit) => () => queue.list("dead", { limit: limit as number })),
    ...["", "x", 1].map((bad) => () => queue.list("dead", { cursor: bad as string })),
    () => queue.add(1, { keepResult: 0 }),
    () => queue.waitForResult("1", { timeout: 1 } as never),
    () => (queue.removeDead as (id: string) => Promise<number>)("1"),
    async () => queue.addCommand(1, { delay: Number.NaN }),
  ]) {
    await expectCode(call, "INVALID_OPTION");
  }
});

it("adds a job if and only if its transaction commits", async () => {
  const { kv } = await openNode();
  const articles = await kv.openKeyspace("stock", stock, null, { maxShards: 1 });
  const mails = await openQueue<string>("mails", { kv });
  const sell = (article: string) =>
    kv
      .atomic()
      .command(...mails.addCommand(article))
      .command(articles, article, "sell")
      .commit();
  const [id] = await sell("lamp");
  await expectCode(() => sell("lamp"), "COMMAND_FAILED");
  expect((await mails.counts()).waiting).toBeGreaterThan(0);
  expect(await mails.get(id)).toMatchObject({ state: "waiting", data: "lamp" });

  const sellLater = (article: string) =>
    kv.transaction(async (tx) => {
      await tx.command(...mails.addCommand(article, { id: "reminder", delay: MINUTE }));
      await tx.command(articles, article, "sell");
    });
  await expectCode(() => sellLater("lamp"), "COMMAND_FAILED");
  await sellLater("desk");
  await sellLater("chair");
  expect((await mails.list("delayed")).jobs).toMatchObject([{ id: "reminder", data: "desk" }]);
  expect(await mails.counts()).toEqual({ ...EMPTY_COUNTS, waiting: 1, delayed: 1 });
});

it("delivers the jobs of concurrent transactions once, also if their producer is gone", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  const producer = await openQueue<number>("mails", { kv: client.kv });
  const mails = await openQueue<number>("mails", { kv: member.kv });
  const done: number[] = [];
  await using _ = mails.work(({ data }) => done.push(data));
  const numbers = Array.from({ length: 200 }, (_, at) => at);
  await Promise.all(
    numbers.map((at) => client.kv.transaction((tx) => tx.command(...producer.addCommand(at)))),
  );
  const [, key, command] = producer.addCommand(200);
  await client.close();
  await member.kv.atomic().command("mails", key, command).commit();
  await eventually("all jobs", () => done.length > 200);
  await waitUntilDrained(mails);
  expect(done.sort((a, b) => a - b)).toEqual([...numbers, 200]);
});
