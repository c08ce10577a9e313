/** Retries and removes jobs, whether they are in the head or in the archive. */
import { hasArchive } from "./archive/archive.ts";
import { PRIORITY_MAX } from "./job.ts";
import { type Segment, slice } from "./segment.ts";
import type { QueueStore } from "./store.ts";

type Action = "retry" | "remove";

/** Retries a dead job or removes an inactive one. Returns whether there was such a job. */
export async function editJob(store: QueueStore, action: Action, id: string): Promise<boolean> {
  for (;;) {
    if ((await store.command({ type: action, id })) === true) return true;
    const found = await store.locate(id);
    if (found === undefined) return false;
    const { job, now, archived } = found;
    if (action === "retry" ? job.state !== "dead" : job.state === "active") return false;
    if (archived === undefined) continue;
    const { view, segment } = archived;
    if (view.lacksRoom && (await store.archive.step()) !== "idle") continue;
    // The rest of a removed job's segment enters the head, from where it is evicted again.
    const at = job.first - segment.first;
    const rest = [slice(segment, 0, at), slice(segment, at + 1)];
    const loaded = action === "retry" ? [revived(job, now)] : rest;
    if ((await store.archive.take(view, [segment], { loaded })) === "moved") return true;
  }
}

/** Retries or removes the jobs that are dead now, oldest first. Returns their number. */
export async function clearDeadJobs(store: QueueStore, action: Action): Promise<number> {
  const { archive } = store;
  // Jobs that die again meanwhile get later positions.
  const before = (await store.view({ view: "archive" }))?.deadNext;
  if (before === undefined) return 0;
  for (let count = 0; ; ) {
    const view = await store.view({ view: "archive" });
    if (hasArchive(view)) {
      if (view.lacksRoom && action === "retry" && (await archive.step()) !== "idle") continue;
      const { segments } = await archive.readFirst("dead", before - 1);
      if (segments.length > 0) {
        const loaded = action === "retry" ? segments.map((job) => revived(job, view.now)) : [];
        const step = await archive.take(view, segments, { loaded });
        if (step === "moved") count += segments.length;
        continue;
      }
    }
    const cleared = await store.command<number>({ type: "clear dead", action, before });
    count += cleared;
    if (cleared > 0) continue;
    // An eviction may have taken the last of them from the head.
    if (!hasArchive(view)) return count;
    if ((await archive.readFirst("dead", before - 1)).segments.length === 0) return count;
  }
}

function revived({ first, records, note }: Segment, now: number): Segment {
  const priority = note?.[0] ?? 0;
  const rank = PRIORITY_MAX - priority;
  return { state: "waiting", rank, first, records, note: [priority, 0, 0, now] };
}
