/** Queues for the tests of the admin tools. */
import type { RaftKVNode } from "../../../../ts/index.ts";
import { openQueue, type Queue } from "../../../../ts/parts/index.ts";
import { eventually } from "../../node/support/waiting.ts";

/** Opens the queue "mail" with the dead jobs `job-0`, `job-1` and so on, and no worker. */
export async function queueWithDeadJobs(
  { kv }: RaftKVNode,
  count: number,
  { data = { to: "ada" } as unknown, error = "no such mailbox" } = {},
): Promise<Queue> {
  const queue = await openQueue("mail", { kv });
  await queue.addMany(
    Array.from({ length: count }, (_, at) => ({ id: `job-${at}`, data, attempts: 1 })),
  );
  const worker = queue.work(() => {
    throw new Error(error);
  });
  await eventually("all jobs are dead", async () => (await queue.counts()).dead === count);
  await worker.close();
  return queue;
}
