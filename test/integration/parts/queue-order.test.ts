/** The place of a job that returns from a postponement or a retry, or that a transaction adds. */
import { expect, it, vi } from "vitest";
import { openQueue } from "../../../ts/parts/index.ts";
import type { QueueStore } from "../../../ts/parts/queue/store.ts";
import { range } from "../node/listing/support.ts";
import { openNode, QUICK } from "../node/support/nodes.ts";
import { collect } from "../node/support/waiting.ts";
import { EMPTY_COUNTS, listAll, settle, waitUntilDrained } from "./idle-queue.ts";
import { NO_OUTCOMES, QueueHarness, type TestJob } from "./queue-harness.ts";

function started(count: number) {
  const queue = new QueueHarness();
  for (const data of range(0, count)) queue.add(data);
  const postpone = ({ job, token }: TestJob, delay: number) =>
    queue.work({ ends: { ...NO_OUTCOMES, back: [[job, token, false, delay]] } });
  return { queue, postpone };
}

it("places returning jobs by due time, and returned ones where they were", () => {
  const { queue, postpone } = started(6);
  const [a, b, c, d, e] = queue.take(5) as [TestJob, TestJob, TestJob, TestJob, TestJob];
  postpone(a, 30);
  queue.fail(b, 10);
  queue.fail(c, null);
  postpone(d, 0);
  queue.back(e);
  queue.now += 20;
  queue.add("after 1");
  queue.now += 20;
  queue.send({ type: "retry", id: `${c.job}` });
  queue.add("last");
  expect(queue.take(9).map(({ data }) => data)).toEqual([4, 5, 3, 1, "after 1", 0, 2, "last"]);
});

it("does not let a job that becomes due escape a drain", () => {
  const { queue, postpone } = started(3);
  postpone(queue.take(1)[0]!, 10);
  queue.send({ type: "expire", startsDrain: true });
  queue.now += 20;
  queue.add("newer");
  expect(queue.send({ type: "drain", before: 4, isLast: true })).toBe(3);
  expect(queue.take(9).map(({ data }) => data)).toEqual(["newer"]);
});

it("keeps the ids of jobs that return behind an archived backlog", async () => {
  const { kv } = await openNode(QUICK);
  const queue = await openQueue<{ at: number; bytes?: Buffer; text?: string }>("jobs", { kv });
  const filler = { bytes: Buffer.alloc(10_000), text: "x".repeat(10_000) };
  const dataOf = (at: number) => ({
    at,
    ...(at % 2 ? { text: filler.text } : { bytes: filler.bytes }),
  });
  const ids: string[] = [];
  const fill = async (from: number) => {
    const jobs = range(from, from + 200).map((at) => ({
      data: dataOf(at),
      backoff: 0,
      ...(at === 3 && { id: "custom" }),
    }));
    ids.push(...(await queue.addMany(jobs)).map(({ id }) => id));
  };
  for (const from of [0, 200]) await fill(from);
  const first = queue.work(({ data: { at }, postpone }) => {
    if (at === 5) void first.close();
    if (at % 3 === 0) throw new Error("later");
    postpone(-3);
  });
  first.on("failed", () => {});
  await expect.poll(() => queue.get(ids[3]!)).toMatchObject({ attempts: 1 });
  await expect
    .poll(async () => (await queue.list("waiting", { limit: 1 })).jobs[0]?.id)
    .toBe(ids[6]);
  await first.close();
  await fill(400);
  await settle(queue);
  expect(await collect(kv.keys("jobs"))).toContainEqual(["id", ids[0]]);
  for (const at of range(0, 6)) {
    expect(await queue.get(ids[at]!)).toMatchObject({ id: ids[at], data: dataOf(at) });
  }
  expect([await queue.remove(ids[1]!), await queue.cancel(ids[2]!)]).toEqual([true, true]);
  expect((await queue.add(dataOf(0), { id: "custom" })).added).toBe(false);
  const listed = (await listAll(queue, "waiting", 100)).map(({ id }) => id);
  // Failures and postponements of one report are not ordered among themselves.
  expect(listed.slice(394, 398).sort()).toEqual([0, 3, 4, 5].map((at) => ids[at]).sort());
  const ran: string[] = [];
  await using _ = queue.work(({ id }) => void ran.push(id));
  await waitUntilDrained(queue);
  expect(ran).toEqual(listed);
  expect(await queue.counts()).toEqual({ ...EMPTY_COUNTS, dead: 1 });
  expect([await queue.get(ids[0]!), await queue.remove(ids[0]!)]).toEqual([undefined, false]);
});

it("takes a delay to a time that has passed as none", async () => {
  const { kv } = await openNode(QUICK);
  const queue = await openQueue("jobs", { kv });
  await queue.add(0, { delay: -1 });
  await queue.addMany([{ data: 0, delay: -60_000 }]);
  await kv
    .atomic()
    .command(...queue.addCommand(0, { delay: -0.5 }))
    .commit();
  expect(await queue.counts()).toEqual({ ...EMPTY_COUNTS, waiting: 3 });
});

it("keeps the order of awaited transactions that commit while the inbox is listed", async () => {
  const { kv } = await openNode(QUICK);
  const queue = await openQueue("jobs", { kv });
  const { store } = queue as unknown as { store: QueueStore };
  // Only the other queue's handle polls.
  const other = await openQueue("other", { kv });
  const enqueue = (id: string) => {
    const [, key, command] = other.addCommand(0, { id });
    return kv
      .atomic()
      .command(store.keyspace, key, command as never)
      .commit();
  };
  for (const id of ["m", "n"]) await enqueue(id);
  // Each listing is overtaken on both sides of its cursor.
  const pairs = [
    ["b", "z"],
    ["a", "y"],
  ];
  const scan = store.scan.bind(store);
  using _ = vi.spyOn(store, "scan").mockImplementation(async function* (keys) {
    for await (const entry of scan<string[]>({ ...keys, limit: 1 })) {
      yield entry;
      if (entry.key[6] === "m") for (const id of pairs.shift() ?? []) await enqueue(id);
    }
  });
  await store.inbox.drain();
  const ids = (await listAll(queue, "waiting", 10)).map(({ id }) => id);
  expect(ids.join("")).toBe("mnbzay".slice(0, 6 - 2 * pairs.length));
});
