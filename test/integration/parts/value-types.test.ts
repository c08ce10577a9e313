/** Every supported value type passes through the parts that store application data. */
import { expect, it } from "vitest";
import { openCache, openPresence, openQueue, openSessions } from "../../../ts/parts/index.ts";
import { newJob } from "../../../ts/parts/queue/job.ts";
import { readRecord, toRecord } from "../../../ts/parts/queue/record.ts";
import { chunksOf } from "../../../ts/shard/cache/chunked-value.ts";
import { openNode } from "../node/support/nodes.ts";
import { settle } from "./idle-queue.ts";
import { NO_OUTCOMES, QueueHarness } from "./queue-harness.ts";

const HOUR = 3_600_000;
const shared = { due: new Date(7) };
const cyclic: { self?: object } = {};
cyclic.self = cyclic;
const error = new RangeError("too far", { cause: 7n });
error.stack = "RangeError: too far";

const VALUES: readonly unknown[] = [
  ...[null, true, -0, Number.NaN, 7n, "#1 ü€\ud800", [1, undefined], Object("boxed"), error],
  ...[{ cleared: undefined }, new Date(5), /a+/giu, new Map([[{ key: 1 }, new Set(["a"])]])],
  ...[Buffer.from("abc"), new Uint8Array([1]), new Float64Array([0.5]), new ArrayBuffer(2)],
  ...[new DataView(new ArrayBuffer(3)), cyclic, [shared, shared]],
];

function expectAll(values: unknown): void {
  expect(values).toStrictEqual(VALUES);
  const [one, other] = (values as unknown[][]).at(-1)!;
  expect(one).toBe(other);
}

it("caches, sessions and presence return them", async () => {
  const { kv } = await openNode();
  const cache = await openCache("cache", { kv, lifetime: HOUR });
  await cache.set("all", VALUES);
  expectAll(await cache.get("all"));
  const sessions = await openSessions("sessions", { kv, lifetime: HOUR });
  const id = await sessions.create({ created: VALUES });
  await sessions.update(id, { updated: VALUES });
  for (const name of ["created", "updated"]) expectAll((await sessions.get(id))?.[name]);
  const presence = await openPresence("rooms", { kv });
  await using _ = await presence.join("hall", "ada", { values: VALUES });
  expectAll((await presence.members("hall"))[0]?.data.values);
});

it("a queue takes more of them than its head holds, as data, progress and results", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<[unknown, string]>("jobs", { kv, lease: HOUR });
  const text = "x".repeat(100_000);
  const ids: string[][] = [];
  for (let round = 0; round < 4; round++) {
    const jobs = VALUES.map((value) => ({ data: [value, text] as [unknown, string] }));
    const added = await queue.addMany(jobs.map((job) => ({ ...job, keepResult: HOUR })));
    ids.push(added.map(({ id }) => id));
  }
  await settle(queue);
  for (const round of ids) {
    expectAll(await Promise.all(round.map(async (id) => (await queue.get(id))?.data[0])));
  }
  const progress = new Map<string, unknown>();
  await using _ = queue.work(async ({ id, data, updateProgress }) => {
    await updateProgress(data[0]);
    progress.set(id, (await queue.get(id))?.progress);
    return data[0];
  });
  for (const round of ids) {
    expectAll(await Promise.all(round.map((id) => queue.waitForResult(id))));
    expectAll(round.map((id) => progress.get(id)));
  }
});

it("a queue keeps repeated references in plain JSON, and counts them once", async () => {
  const { kv } = await openNode();
  const queue = await openQueue<object[]>("jobs", { kv, lease: HOUR });
  const repeated: object[] = Array(400).fill({ text: "x".repeat(5_000) });
  const { id } = await queue.add(repeated, { keepResult: HOUR });
  const [other] = await queue.addMany([{ data: repeated }]);
  const seen: unknown[] = [(await queue.get(other!.id))?.data];
  await using _ = queue.work(async (job) => {
    if (job.id !== id) return;
    await job.updateProgress(Array(2).fill({ step: 1 }));
    seen.push(job.data, (await queue.get(id))?.progress);
    return job.data;
  });
  seen.push(await queue.waitForResult(id));
  expect(seen.map((values) => new Set(values as object[]).size)).toEqual([1, 1, 1, 1]);
});

it("a repeated reference does not cause the refusal of data that JSON can store", () => {
  const item = {};
  expect(toRecord("data", [item, item, `€${"x".repeat(600_000)}`])).toBeTypeOf("string");
  const proxy = new Proxy(item, {});
  expect(readRecord(toRecord("data", [proxy, proxy])).data).toEqual([{}, {}]);
});

it.each([
  ["without repeated references", false, VALUES.slice(0, -2)],
  ["once it is packed", true, VALUES],
])("a queue's head stays chunked %s", (_when, isPacked, values) => {
  const queue = new QueueHarness();
  queue.send({ type: "create archive" });
  const jobs = values.flatMap((value) => [1, 2, 3, 4].map(() => newJob(value, undefined)));
  queue.send({ type: "add", jobs, isAgain: false });
  if (isPacked) expect(queue.send({ type: "pack" })).toBe(false);
  for (const [at, value] of values.entries()) {
    const { job, token } = queue.take(1)[0]!;
    const record = toRecord("result", value);
    if (at % 2 === 0) queue.send({ type: "progress", job, token, progress: record });
    else queue.work({ ends: { ...NO_OUTCOMES, done: [[job, token, undefined, [HOUR, record]]] } });
  }
  expect(chunksOf(queue.state)).not.toBeNull();
});
