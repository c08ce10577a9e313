/** Queues of earlier releases migrate with every job. */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { brotliDecompressSync } from "node:zlib";
import { expect, it, vi } from "vitest";
import { RaftKVError, type RaftKVNode } from "../../../ts/index.ts";
import { openQueue, type Queue } from "../../../ts/parts/index.ts";
import { QueueConnection } from "../../../ts/parts/queue/connection.ts";
import type { Page } from "../../../ts/parts/queue/legacy/pages.ts";
import { openNode, scratchDirectory } from "../../integration/node/support/nodes.ts";
import { collect, eventually } from "../../integration/node/support/waiting.ts";
import { EMPTY_COUNTS, listAll, settle } from "../../integration/parts/idle-queue.ts";
import { POLICY, REMOVED, reminder, WAITING, waitingJob } from "./jobs.mjs";

const LEFT = Array.from({ length: WAITING }, (_, at) => at).filter((at) => !REMOVED.includes(at));

/** Unpacks the data directory or the backup that an earlier release wrote. */
function unpack(folder: "data" | "backup", sample = "paged-queue"): string {
  const directory = scratchDirectory();
  const packed = readFileSync(join(import.meta.dirname, `${sample}.json.br`));
  const files = JSON.parse(brotliDecompressSync(packed).toString()) as Record<string, string>;
  for (const [name, content] of Object.entries(files)) {
    if (!name.startsWith(folder)) continue;
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), Buffer.from(content, "base64"));
  }
  return join(directory, folder);
}

function open({ kv }: RaftKVNode): Promise<Queue> {
  return openQueue("jobs", { kv, policy: POLICY, lease: 60_000 });
}

async function pageKeys({ kv }: RaftKVNode): Promise<unknown[]> {
  return (await collect(kv.keys("jobs"))).filter((key) => `${key}`.startsWith("page "));
}

/** Runs a worker until only the dead and the delayed job remain. Returns the waiting jobs' order. */
async function drain(queue: Queue): Promise<number[]> {
  const done: unknown[] = [];
  await using _ = queue.work(({ data }) =>
    done.push(typeof data === "string" ? data : (data as { at: number }).at),
  );
  await expect.poll(() => queue.counts()).toEqual({ ...EMPTY_COUNTS, dead: 1, delayed: 1 });
  expect(done.filter((data) => typeof data === "string")).toEqual(["urgent", "active"]);
  return done.filter((data) => typeof data === "number");
}

async function checkJobs(node: RaftKVNode, queue: Queue): Promise<void> {
  const { id, data } = waitingJob(900);
  expect(await queue.get(id!)).toEqual({ id, data, state: "waiting", priority: 0, attempts: 0 });
  expect(await queue.add(0, { id })).toEqual({ id, added: false });
  expect(await queue.get("dead")).toMatchObject({ error: "Error: broken", attempts: 1 });
  expect(await queue.get("delayed")).toMatchObject({ state: "delayed", data: new Date(7) });
  expect(await drain(queue)).toEqual(LEFT);
  await expect.poll(() => pageKeys(node)).toEqual([]);
}

it("migrates a data directory", async () => {
  const node = await openNode({ dataDir: unpack("data") });
  await checkJobs(node, await open(node));
});

it("migrates a backup that is restored into an open queue", async () => {
  const node = await openNode();
  const queue = await open(node);
  await queue.pause();
  await node.fleet.admin.restore(unpack("backup"), { exact: true });
  await checkJobs(node, queue);
});

it("unblocks a queue whose jobs kept its head from being chunked", async () => {
  const { kv } = await openNode({ dataDir: unpack("data", "blocked-queue") });
  const queue = await openQueue<ReturnType<typeof reminder> | string>("jobs", { kv });
  const { id } = await queue.add("now", { keepResult: 60_000 });
  await using _ = queue.work(({ data }) => data);
  expect(await queue.waitForResult(id)).toBe("now");
  const delayed = await listAll(queue, "delayed", 100);
  expect(delayed.map(({ data }) => data)).toEqual(
    Array.from({ length: 200 }, (_, at) => reminder(at)),
  );
});

it("continues after losing the process before and after every step", async () => {
  const node = await openNode({ dataDir: unpack("data") });
  const { transact } = QueueConnection.prototype;
  const crashed = new WeakSet<QueueConnection>();
  let crashes = 0;
  using crash = vi.spyOn(QueueConnection.prototype, "transact");
  crash.mockImplementation(async function (this: QueueConnection, commands) {
    if (!crashed.has(this) && crashes++ % 2 === 1) await transact.call(this, commands);
    crashed.add(this);
    throw new RaftKVError("CLOSED", "the process died");
  });
  do await settle(await open(node)).catch(() => {});
  while ((await pageKeys(node)).length > 0);
  crash.mockRestore();
  expect(crashes).toBeGreaterThan(20);
  await checkJobs(node, await open(node));
});

it("waits for a missing page until it is skipped", async () => {
  using warn = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const node = await openNode({ dataDir: unpack("data") });
  const paused = vi.spyOn(QueueConnection.prototype, "transact").mockRejectedValue(new Error());
  const queue = await open(node);
  const [, name] = (await node.kv.query("jobs", "queue", "pages")) as string[];
  const page = (await node.kv.query("jobs", `page ${name}`, "page")) as Page;
  const lost = page.map(([, record]) => Number(/"at":(\d+)/.exec(record as string)![1]));
  await node.kv.command("jobs", `page ${name}`, { type: "remove page" });
  paused.mockRestore();

  const draining = drain(queue);
  await eventually("a warning", () =>
    warn.mock.calls.some(([text]) => /skipMissing/.test(`${text}`)),
  );
  expect([await queue.skipMissing(), await queue.skipMissing()]).toEqual([1, 0]);
  expect(await draining).toEqual(LEFT.filter((at) => !lost.includes(at)));
  const { id } = waitingJob(lost.find((at) => at % 10 === 0)!);
  expect(await queue.add(0, { id })).toEqual({ id, added: true });
});
