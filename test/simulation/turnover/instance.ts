/** A simulated service instance. */

import { RaftKVError } from "../../../ts/base/errors.ts";
import type { NodeOptions } from "../../../ts/config/options/node-options.ts";
import { RaftFleetFunctions } from "../../../ts/node/api/raft-fleet.ts";
import { RaftKVFunctions } from "../../../ts/node/api/raft-kv.ts";
import { NodeLifecycle } from "../../../ts/node/lifecycle.ts";
import { PARTS } from "../../../ts/parts/nodes.ts";
import { type Calls, type IdKeyspace, KEYSPACE } from "../calls.ts";
import { mutatingModule } from "../mutating-module.ts";
import { FEW, policyIn } from "../policies.ts";
import type { Owner } from "../virtual-time.ts";
import type { World } from "../world.ts";

/** State shared by all instances. */
export interface Service {
  readonly world: World;
  readonly calls: Calls;
  readonly keys: readonly string[];
  readonly replicas: number;
  /** Whether clients keep sending calls. */
  readonly isBusy: boolean;
  /** Options for a starting process. */
  options(): NodeOptions;
}

/** Upper bounds on the delay between startup steps. */
const STEP_MS_MAX: readonly number[] = [0, 0, 50, 1_500];

/** Opens the keyspace, generates load and leaves on request. It persists across restarts. */
export class Instance {
  readonly name: string;
  readonly listen: string;
  owner: Owner = { alive: false };
  lifecycle: NodeLifecycle | undefined;
  /** Set while the application is ready. */
  keyspace: IdKeyspace | undefined;
  fleet: RaftFleetFunctions | undefined;
  /** The node id, once it has joined. */
  id = 0;
  isToLeave = false;
  hasLeft = false;
  private readonly service: Service;
  private readonly zone: string;
  private starts = 0;

  constructor(service: Service, name: string) {
    this.service = service;
    this.name = name;
    this.listen = `${name}:1`;
    this.zone = service.world.time.pick(["a", "b", "c"])!;
  }

  get process(): string {
    return `${this.name}.${this.starts}`;
  }

  start(overrides: NodeOptions = {}): void {
    const { service, name, listen } = this;
    const { world } = service;
    const say = (message: string) => world.trace(`${name} says: ${message}`);
    const logger = { debug: () => undefined, info: say, warn: say, error: say };
    const options = { ...service.options(), listen, dataDir: `/${name}`, logger, ...overrides };
    this.starts++;
    this.owner = { alive: true };
    const lifecycle = new NodeLifecycle(
      PARTS,
      { ...options, insecure: true },
      world.opener(this.owner),
    );
    this.lifecycle = lifecycle;
    void world.time.as(this.owner, () =>
      this.live(lifecycle).catch((error) => world.time.fail(error)),
    );
  }

  kill(): void {
    const { world, calls } = this.service;
    world.trace(`end of ${this.process}`);
    this.owner.alive = false;
    this.keyspace = this.lifecycle = this.fleet = undefined;
    calls.died(this.process);
    for (const engine of world.running) if (engine.owner === this.owner) world.stopped(engine);
  }

  private async live(lifecycle: NodeLifecycle): Promise<void> {
    const { world, replicas } = this.service;
    const [fleet, kv] = [new RaftFleetFunctions(lifecycle), new RaftKVFunctions(lifecycle)];
    await fleet.activate(this.zone);
    this.id = lifecycle.core().nodeId;
    await this.step(() => kv.init());
    const open = () =>
      kv.openKeyspace(KEYSPACE, mutatingModule(), null, policyIn(this.service.world, FEW), {
        replicas,
      });
    this.keyspace = await this.step(open);
    this.fleet = fleet;
    void this.count(this.keyspace);
    while (!this.isToLeave) await this.sleep(100);
    world.trace(`${this.name} leaves`);
    await this.step(() => fleet.deactivate());
    world.trace(`${this.name} has left`);
    this.hasLeft = true;
    await this.sleep(2_000);
    this.kill();
  }

  /** Runs a step, retrying transient errors. */
  private async step<T>(work: () => Promise<T>): Promise<T> {
    const { world } = this.service;
    for (;;) {
      await this.sleep(world.time.pick(STEP_MS_MAX)!);
      try {
        return await work();
      } catch (error) {
        if (!(error instanceof RaftKVError)) throw error;
        if (error.action !== "retry" && error.code !== "MODULE_NOT_BOUND") throw error;
        world.trace(`${this.name} tries again: ${error.message}`);
      }
    }
  }

  private async count(keyspace: IdKeyspace): Promise<void> {
    const { world, calls, keys } = this.service;
    while (this.service.isBusy) {
      const key = world.time.pick(keys)!;
      if (world.time.chance(0.4)) await calls.query(keyspace, key);
      else await calls.command(keyspace, this.process, key);
      await this.sleep(400);
    }
  }

  private sleep(most: number): Promise<void> {
    const { time } = this.service.world;
    return time.pause(this.owner, time.between(0, most));
  }
}
