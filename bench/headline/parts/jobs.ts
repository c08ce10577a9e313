/** Adds a job, which a worker in any process runs. The filled keys are delayed jobs. Redis has BullMQ. */
import { openQueue } from "raft-kv/parts";
import { type Part, TTL_MS } from "./part.ts";

const WORKER = { concurrency: 32 };
const DELAYED = { delay: 24 * TTL_MS };

interface BullMq {
  Queue: new (
    name: string,
    options: object,
  ) => { add(name: string, data: string, options?: object): Promise<unknown> };
  Worker: new (name: string, handler: () => Promise<void>, options: object) => unknown;
}

export const jobs: Part = {
  async onRaftKv(kv, name) {
    const queue = await openQueue<string>(name, { kv });
    return {
      fill: (_key, text) => queue.add(text, DELAYED),
      operate: (_key, text) => queue.add(text),
      work: (onJob) => void queue.work(async () => onJob(), WORKER),
    };
  },
  async onRedis({ packages, address }, name) {
    const { Queue, Worker } = packages.load("bullmq") as BullMq;
    const connection = { ...address, enableAutoPipelining: true };
    const queue = new Queue(name, { connection, defaultJobOptions: { removeOnComplete: true } });
    return {
      fill: (_key, text) => queue.add("job", text, DELAYED),
      operate: (_key, text) => queue.add("job", text),
      work: (onJob) => void new Worker(name, async () => onJob(), { connection, ...WORKER }),
    };
  },
};
