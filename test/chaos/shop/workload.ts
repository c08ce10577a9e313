/** Runs the actions and services of all features in one process. */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import type { RaftKVFunctions } from "raft-kv";
import { ALWAYS, checkShop, SETTLED, unexercised } from "./checker.ts";
import { type Action, type Caller, type Feature, isTransient } from "./feature.ts";
import { orderHook } from "./features/hooks.ts";
import { FEATURES } from "./features/index.ts";
import { Journal, type Role } from "./journal.ts";
import { openShop } from "./shop.ts";
import { findStarved } from "./starvation.ts";

const RESTART_PAUSE_MS = 100;
/** A snapshot fails if shards keep moving, as they do for a while after a fault. */
const CHECK_ATTEMPTS_MAX = 5;

export interface WorkloadSettings {
  /** The folder with the journals of all processes. */
  readonly folder: string;
  readonly name: string;
  readonly role: Role;
  /** Whether some process may run another build. */
  readonly isMixed: boolean;
}

/** What the workload needs from its process. */
export interface WorkloadPorts {
  readonly node: { readonly kv: RaftKVFunctions; metrics(): Promise<string> };
  now(): number;
}

/** Loops that start and stop together. A start waits until the previous loops have ended. */
class Loops {
  private readonly loops: readonly ((signal: AbortSignal) => Promise<void>)[];
  private controller: AbortController | undefined;
  private ended: Promise<unknown> = Promise.resolve();

  constructor(loops: Loops["loops"]) {
    this.loops = loops;
  }

  start(): void {
    if (this.controller !== undefined) return;
    this.controller = new AbortController();
    const { signal } = this.controller;
    this.ended = this.ended.then(() => Promise.all(this.loops.map((loop) => loop(signal))));
  }

  async stop(): Promise<void> {
    this.controller?.abort();
    this.controller = undefined;
    await this.ended;
  }
}

export class Workload {
  readonly actions: Loops;
  readonly services: Loops;
  readonly caller: Caller;
  private readonly folder: string;
  private readonly successes = new Map<string, number>();
  private readonly features: readonly Feature[];

  private constructor(caller: Caller, settings: WorkloadSettings) {
    this.caller = caller;
    this.folder = settings.folder;
    this.features = FEATURES.filter(({ needsThisBuild }) => !(needsThisBuild && settings.isMixed));
    const actions = this.features.flatMap((feature) => Object.entries(feature.actions ?? {}));
    const services = this.features.flatMap((feature) => Object.entries(feature.services ?? {}));
    this.actions = new Loops(
      actions.map(([name, action]) => {
        this.successes.set(name, 0);
        const count = () => this.successes.set(name, this.successes.get(name)! + 1);
        return (signal) => this.repeat(name, action, signal, count);
      }),
    );
    this.services = new Loops(
      services.map(([name, service]) => (signal) => {
        const action = { pauseMs: RESTART_PAUSE_MS, run: () => service(caller, signal) };
        return this.repeat(name, action, signal);
      }),
    );
  }

  static async open(settings: WorkloadSettings, ports: WorkloadPorts): Promise<Workload> {
    const { folder, name, role } = settings;
    const instance = `${name}.${randomUUID().slice(0, 8)}`;
    const journal = Journal.create(folder, instance);
    const reached = new Set<string>();
    const reach = (milestone: string) => {
      if (!reached.has(milestone)) journal.record("reached", { name: milestone, role });
      reached.add(milestone);
    };
    const hook = role === "member" ? orderHook({ journal, reach }) : undefined;
    const shop = await openShop(ports.node.kv, hook);
    let count = 0;
    const caller: Caller = {
      shop,
      journal,
      name,
      placed: [],
      newId: (kind) => `${kind}-${instance}.${count++}`,
      now: ports.now,
      metrics: () => ports.node.metrics(),
      reach,
      hasReached: (milestone) => reached.has(milestone),
      audit: () => checkShop(shop, journal),
    };
    return new Workload(caller, settings);
  }

  start(): void {
    this.actions.start();
    this.services.start();
  }

  async stop(): Promise<void> {
    await Promise.all([this.actions.stop(), this.services.stop()]);
  }

  /** Checks the shop against the journals of all processes. Returns the violations. */
  async check(isSettled: boolean): Promise<string[]> {
    const journal = Journal.read(this.folder);
    for (let attempt = 1; ; attempt++) {
      try {
        return await checkShop(this.caller.shop, journal, isSettled ? SETTLED : ALWAYS);
      } catch (error) {
        if (!isTransient(error) || attempt === CHECK_ATTEMPTS_MAX) throw error;
      }
    }
  }

  /** Waits until every action has succeeded again. @throws if one starves */
  async untilProgress(): Promise<void> {
    const cart = this.caller.shop.carts.at(`pulse of ${this.caller.name}`);
    const starved = await findStarved(this.successes, () => cart.fill({ product: "", ttlMs: 1 }));
    if (starved.length > 0) throw new Error(`these actions starve: ${starved.join(", ")}`);
  }

  /** What all processes together have yet to exercise. */
  unexercised(): string[] {
    return unexercised(Journal.read(this.folder), this.features);
  }

  private async repeat(name: string, action: Action, signal: AbortSignal, completed?: () => void) {
    const { caller } = this;
    while (!signal.aborted) {
      try {
        await action.run(caller);
        caller.reach(name);
        completed?.();
      } catch (error) {
        if (!isTransient(error))
          caller.journal.record("problem", { text: `${name}: ${inspect(error)}` });
        else if (!signal.aborted) console.error(new Date().toISOString(), `${name}: ${error}`);
      }
      await sleep(Math.random() * action.pauseMs);
    }
  }
}
