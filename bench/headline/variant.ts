/**
 * The process that measures the scenarios on one network, so that the delayed variant can have a
 * network namespace. Its argument is a `Variant` as JSON, and it sends `VariantEvent`s.
 */
import { currentNetwork, measureRoundTrip } from "./delay.ts";
import { type Deployment, deploy, type Environment } from "./deployment.ts";
import { networkText } from "./markdown.ts";
import type { Timing } from "./plan.ts";
import type { ScenarioResult } from "./results.ts";
import { measureScenario, warmUp } from "./rounds.ts";
import { type ContenderName, SCENARIOS } from "./scenarios.ts";

export interface Variant extends Omit<Environment, "network"> {
  readonly delayMs: number;
  readonly scenarios: readonly string[];
  readonly contenders: readonly ContenderName[];
  readonly timing: Timing;
}

export type VariantEvent =
  | { readonly kind: "progress" | "note" | "failure"; readonly text: string }
  | { readonly kind: "result"; readonly result: ScenarioResult };

function send(event: VariantEvent): void {
  process.send?.(event);
}

const variant: Variant = JSON.parse(process.argv[2] ?? "");
const { delayMs, timing } = variant;
const network = currentNetwork();
const deployments = new Set<Deployment>();

function reportFailure(name: ContenderName, stage: string, error: unknown): void {
  const reason = error instanceof Error ? error.message : error;
  send({ kind: "failure", text: `${name}, ${stage} (${networkText(delayMs)}): ${reason}` });
}

/** Stops a failed contender, whose calls in flight would disturb the others. */
async function retire(deployment: Deployment, stage: string, error: unknown): Promise<void> {
  reportFailure(deployment.name, stage, error);
  deployments.delete(deployment);
  await deployment.stop();
}

async function start(name: ContenderName): Promise<void> {
  const deployment = await deploy(name, { ...variant, network });
  deployments.add(deployment);
  send({ kind: "progress", text: `started ${name}, PIDs ${deployment.pids.join(",")}` });
}

async function describeConditions(): Promise<string> {
  const { rounds, seconds, warmUpSeconds, keysMax } = timing;
  const roundTrip = (await measureRoundTrip(network)).toFixed(2);
  return (
    `${networkText(delayMs)}: measured round trip ${roundTrip} ms; medians of ${rounds} rounds ` +
    `of ${seconds} s , each after ${warmUpSeconds} s of warm-up` +
    (keysMax === undefined ? "" : `; **data sets are cut to ${keysMax} keys**`)
  );
}

async function run(): Promise<void> {
  send({ kind: "note", text: await describeConditions() });
  await Promise.all(
    variant.contenders.map((name) =>
      start(name).catch((error) => reportFailure(name, "startup", error)),
    ),
  );
  for (const deployment of deployments) {
    await warmUp(deployment, timing).catch((error) => retire(deployment, "warm-up", error));
  }
  const scenarios = SCENARIOS.filter(({ name }) => variant.scenarios.includes(name));
  for (const [at, scenario] of scenarios.entries()) {
    const entrants = scenario.contenders.flatMap((name) =>
      [...deployments].filter((it) => it.name === name),
    );
    const label = `${scenario.name} (${at + 1} of ${scenarios.length})`;
    const rounds = await measureScenario(scenario, entrants, timing, {
      onPrepare: ({ name }) => send({ kind: "progress", text: `${label}, preparing ${name}` }),
      onRound: (round) =>
        send({ kind: "progress", text: `${label}, round ${round + 1} of ${timing.rounds}` }),
      onFailure: (deployment, error) => retire(deployment, scenario.name, error),
    });
    if (Object.keys(rounds).length === 0) continue;
    send({ kind: "result", result: { scenario: scenario.name, delayMs, rounds } });
  }
  await Promise.all([...deployments].map((deployment) => deployment.stop()));
}

process.once("disconnect", () => process.exit());
await run();
// Exit only after the earlier messages have been sent.
process.send?.({ kind: "progress", text: "stopped" }, () => process.exit());
