/**
 * The process that measures the scenarios on one network, so that the delayed variant can have a
 * network namespace. Its argument is a `Variant` as JSON, and it sends `VariantEvent`s.
 */
import { LOOPBACK } from "../contenders/peers.ts";
import { type Deployment, deploy, type Environment } from "./deployment.ts";
import type { ScenarioResult } from "./results.ts";
import { measureScenario, type Timing, warmUp } from "./rounds.ts";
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

async function measure(variant: Variant, deployments: readonly Deployment[]): Promise<void> {
  const { delayMs, timing } = variant;
  for (const scenario of SCENARIOS.filter(({ name }) => variant.scenarios.includes(name))) {
    const entrants = deployments.filter(({ name }) => scenario.contenders.includes(name));
    if (entrants.length === 0) continue;
    const rounds = await measureScenario(scenario, entrants, timing, (round) => {
      send({ kind: "progress", text: `${scenario.name}: round ${round + 1} of ${timing.rounds}` });
    });
    send({ kind: "result", result: { scenario: scenario.name, delayMs, rounds } });
  }
}

async function run(variant: Variant): Promise<void> {
  const deployments: Deployment[] = [];
  try {
    for (const name of variant.contenders) {
      send({ kind: "progress", text: `starting ${name}` });
      try {
        const deployment = await deploy(name, { ...variant, network: LOOPBACK });
        deployments.push(deployment);
        const pids = [...deployment.applications, ...deployment.servers].map(({ pid }) => pid);
        send({ kind: "progress", text: `${name} has PIDs ${pids.join(",")}` });
      } catch (error) {
        send({ kind: "failure", text: `${name} did not start: ${error}` });
      }
    }
    for (const deployment of deployments) await warmUp(deployment, variant.timing);
    await measure(variant, deployments);
  } catch (error) {
    // Calls may still be in flight, so later scenarios could not be trusted.
    send({ kind: "failure", text: String(error) });
  } finally {
    await Promise.all(deployments.map((deployment) => deployment.stop()));
  }
}

process.once("disconnect", () => process.exit());
await run(JSON.parse(process.argv[2] ?? ""));
// Exit only after the earlier messages have been sent.
process.send?.({ kind: "progress", text: "stopped" }, () => process.exit());
