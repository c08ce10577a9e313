/** Runs the actions and services of all features in one process. */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, isDeepStrictEqual } from "node:util";
import type { RaftKVFunctions } from "raft-kv";
import { Catalog } from "./catalog.ts";
import { ALWAYS, alwaysWithout, checkShop, SETTLED, unexercised } from "./checker.ts";
import { type Action, type Caller, type Feature, isRefusal, isTransient } from "./feature.ts";
import { orderHook } from "./features/hooks.ts";
import { FEATURES } from "./features/index.ts";
import { openFeed } from "./feed.ts";
import { type Extent, isMadeBy, Journal, type Role } from "./journal.ts";
import { openShop, type Shop } from "./shop.ts";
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
  /** Where the events begin that exact restores have undone. */
  readonly undoneFrom?: Extent;
  /** Whether an exact restore may undo any write at any moment. */
  readonly isRestoring?: boolean;
}

/** What the workload needs from its process. */
export interface WorkloadPorts {
  readonly node: { readonly kv: RaftKVFunctions; metrics(): Promise<string> };
  now(): number;
  readonly auditor?: Caller["auditor"];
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

/** The parts of a caller that need no open shop, since a hook may be called before it is. */
function newIdentity({ folder, name, role, undoneFrom = {} }: WorkloadSettings) {
  const instance = `${name}.${randomUUID().slice(0, 8)}`;
  const journal = Journal.create(folder, instance);
  const reached = new Set<string>();
  let count = 0;
  return {
    journal,
    name,
    role,
    placed: [] as string[],
    newId: (kind: string) => `${kind}-${instance}.${count++}`,
    reach(milestone: string) {
      if (!reached.has(milestone)) journal.record("reached", { name: milestone, role });
      reached.add(milestone);
    },
    hasReached: (milestone: string) => reached.has(milestone),
    isBeforeRestore: (id: string) => isMadeBy(undoneFrom, id),
  };
}

/** The catalog's indexes and the feed need every member to run this build. */
async function openCatalog(kv: RaftKVFunctions, { isMixed, role }: WorkloadSettings) {
  if (isMixed) return {};
  const [catalog, feed] = await Promise.all([Catalog.open(kv), openFeed(kv, role === "member")]);
  return { catalog, feed };
}

/** What the successive workloads of a process share. */
interface Process extends WorkloadPorts {
  readonly shop: Shop;
  readonly current: { identity: ReturnType<typeof newIdentity> };
}

export class Workload {
  readonly actions: Loops;
  readonly services: Loops;
  readonly caller: Caller;
  private readonly process: Process;
  private readonly settings: WorkloadSettings;
  private readonly successes = new Map<string, number>();
  private readonly features: readonly Feature[];

  private constructor(process: Process, settings: WorkloadSettings) {
    const { shop, node, now, current, auditor } = process;
    const { identity } = current;
    // During a restore, only the snapshot itself can be judged. Jobs and streams are read outside of it.
    const audit = settings.isRestoring
      ? () => checkShop(shop, new Journal(), alwaysWithout(["packing", "feed"]))
      : () => checkShop(shop, identity.journal);
    const caller: Caller = {
      ...identity,
      isMixed: settings.isMixed,
      shop,
      now,
      metrics: () => node.metrics(),
      audit,
      auditor,
    };
    this.caller = caller;
    this.process = process;
    this.settings = settings;
    this.features = FEATURES.filter(
      (it) =>
        !(it.needsRoles && auditor === undefined) &&
        !(it.needsThisBuild && settings.isMixed) &&
        !(it.stopsForRestore && settings.isRestoring),
    );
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
    const current = { identity: newIdentity(settings) };
    const hook = settings.role === "member" ? orderHook(() => current.identity) : undefined;
    const { kv } = ports.node;
    const [shop, catalog] = await Promise.all([openShop(kv, hook), openCatalog(kv, settings)]);
    return new Workload({ ...ports, shop: { ...shop, ...catalog }, current }, settings);
  }

  /** This workload or, if the settings differ, a successor that remembers nothing of it. */
  async with(settings: WorkloadSettings): Promise<Workload> {
    if (isDeepStrictEqual(settings, this.settings)) return this;
    const { process } = this;
    const catalog = process.shop.catalog ? {} : await openCatalog(process.shop.kv, settings);
    await this.stop();
    process.current.identity = newIdentity(settings);
    return new Workload({ ...process, shop: { ...process.shop, ...catalog } }, settings);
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
    const journal = Journal.read(this.settings.folder, this.settings);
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
    return unexercised(Journal.read(this.settings.folder), this.features);
  }

  private async repeat(name: string, action: Action, signal: AbortSignal, completed?: () => void) {
    const { caller } = this;
    while (!signal.aborted) {
      try {
        await action.run(caller);
        caller.reach(name);
        completed?.();
      } catch (error) {
        // A restore may undo a write before its ID is repeated, and the repeat may then be refused.
        if (!isTransient(error) && !(this.settings.isRestoring && isRefusal(error)))
          caller.journal.record("problem", { text: `${name}: ${inspect(error)}` });
        else if (!signal.aborted) console.error(new Date().toISOString(), `${name}: ${error}`);
      }
      await sleep(Math.random() * action.pauseMs);
    }
  }
}
