/** An open-loop load: requests are sent on a schedule, whether or not earlier ones have finished. */
import { setTimeout as sleep } from "node:timers/promises";
import { type Sample, sharedNow, type Window } from "./closed-loop.ts";
import { createHistogram, record } from "./histogram.ts";

/**
 * Sends Poisson arrivals until the window ends, and waits for all of them. Latency counts from the
 * planned send time, so a stall is charged to every request that it delays.
 */
export async function runArrivals(
  send: () => Promise<void>,
  perSecond: number,
  { from, to }: Window,
): Promise<Sample> {
  const latencies = createHistogram();
  const requests: Promise<void>[] = [];
  const failures: unknown[] = [];
  let operations = 0;
  const request = async (planned: number) => {
    await send();
    const now = sharedNow();
    if (planned >= from) record(latencies, now - planned);
    if (now >= from && now < to) operations++;
  };
  for (let planned = sharedNow(); planned < to && failures.length === 0;) {
    for (let early = planned - sharedNow(); early > 0; early = planned - sharedNow())
      await sleep(early);
    requests.push(request(planned).catch((error: unknown) => void failures.push(error)));
    planned -= (Math.log(1 - Math.random()) * 1000) / perSecond;
  }
  await Promise.all(requests);
  if (failures.length > 0) throw failures[0];
  return { operations, reads: createHistogram(), writes: latencies };
}
