/** Plans a headline run, and collects the results of its network variants. */
import { type ForkOptions, fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import type { Context, Extent } from "../suite.ts";
import { prepareDelay } from "./delay.ts";
import { networkText, resultLines } from "./markdown.ts";
import type { Plan, Timing } from "./plan.ts";
import type { HeadlineResults } from "./results.ts";
import type { ContenderName } from "./scenarios.ts";
import type { Variant, VariantEvent } from "./variant.ts";

/** The warm-up allows a follower half a second of reads to obtain its read leases. */
const COMMON = { warmUpSeconds: 0.75, requestsPerSecond: 1000 };

export const TIMINGS: Readonly<Record<Extent["name"], Timing>> = {
  full: { ...COMMON, rounds: 5, delayedRounds: 3, seconds: 0.75, jitSeconds: 3 },
  quick: { ...COMMON, rounds: 3, delayedRounds: 1, seconds: 0.5, jitSeconds: 1 },
  tiny: {
    rounds: 1,
    delayedRounds: 1,
    seconds: 0.2,
    warmUpSeconds: 0.1,
    jitSeconds: 0.1,
    requestsPerSecond: 200,
    keysMax: 20_000,
  },
};

/** The contenders that must be installed separately. */
const PEER_PROGRAMS: Partial<Record<ContenderName, "redis" | "etcd">> = {
  redis: "redis",
  "one-redis": "redis",
  etcd: "etcd",
};

/** The variants that have something to measure. */
export function variantsOf(plan: Plan, { directory, peers }: Omit<Context, "log">): Variant[] {
  const { peersFolder, profileFolder } = plan;
  const isAvailable = (name: ContenderName) => {
    const program = PEER_PROGRAMS[name];
    return program === undefined || peers.found.includes(program);
  };
  return plan.delays.flatMap((delayMs) => {
    const isRepeat = delayMs > 0 && plan.delays.includes(0);
    const chosen = plan.scenarios.filter(
      ({ group }) => !isRepeat || group === "main" || group === "open-loop",
    );
    const timing =
      delayMs > 0 ? { ...plan.timing, rounds: plan.timing.delayedRounds } : plan.timing;
    const contenders = plan.contenders.filter(
      (name) => isAvailable(name) && chosen.some((it) => it.contenders.includes(name)),
    );
    if (contenders.length === 0) return [];
    const scenarios = chosen.map(({ name }) => name);
    const folders = { directory: join(directory, `delay-${delayMs}`), peersFolder, profileFolder };
    return [{ delayMs, scenarios, contenders, timing, ...folders }];
  });
}

/** Adds to `headline` as results arrive, and calls `save` after each addition. */
export async function runHeadline(
  plan: Plan,
  context: Context,
  headline: HeadlineResults,
  save: () => void,
): Promise<void> {
  const start = performance.now();
  const onEvent = (event: VariantEvent) => {
    const elapsed = `[${((performance.now() - start) / 1000).toFixed(0).padStart(3)} s]`;
    if (event.kind === "result") for (const line of resultLines(event.result)) context.log(line);
    else context.log(`${elapsed} ${event.kind === "failure" ? "failed: " : ""}${event.text}`);
    if (event.kind === "progress") return;
    if (event.kind === "result") headline.results.push(event.result);
    else headline[event.kind === "note" ? "notes" : "failures"].push(event.text);
    save();
  };
  for (const variant of variantsOf(plan, context)) {
    let options: ForkOptions = {};
    try {
      if (variant.delayMs > 0) options = prepareDelay(context.directory, variant.delayMs);
    } catch (error) {
      const reason = error instanceof Error ? error.message : error;
      onEvent({ kind: "note", text: `skipped: ${networkText(variant.delayMs)}: ${reason}` });
      continue;
    }
    const child = fork(
      join(import.meta.dirname, "variant.mjs"),
      [JSON.stringify(variant)],
      options,
    );
    child.on("message", onEvent);
    const [code, signal] = await once(child, "close");
    if (code !== 0) onEvent({ kind: "failure", text: `the run exited with ${signal ?? code}` });
  }
}
