/**
 * Each of three nodes floods a key with puts, while commands, queries and transactions use the same
 * keys and leaders change.
 */
import type { NodeOptions } from "../../../ts/config/options/node-options.ts";
import { RaftKVFunctions } from "../../../ts/node/api/raft-kv.ts";
import { Calls } from "../calls.ts";
import { messageOf, runIn } from "../harness.ts";
import { simulateTurns } from "../patch.ts";
import { Instance, type Service } from "../turnover/instance.ts";
import { VirtualTime } from "../virtual-time.ts";
import { World } from "../world.ts";
import { PutEngine } from "./engine.ts";
import { PUT_STEP, RegisterChecker, type RegisterCommand } from "./registers.ts";

const REGISTERS = "registers";
const KEYS: readonly string[] = ["a", "b", "c"];
const ROUNDS = 30;
/** A conflict pauses puts for up to 200 ms, so they need a longer rest to resume. */
const REST_MS = 250;
/** No call may fail, since the checker does not allow for unknown outcomes. */
const PATIENT = { timeout: 60_000, retry: 1_000 };

/** Runs a seed and returns how many puts the engines applied. @throws the broken invariant */
export async function simulatePuts(seed: number): Promise<number> {
  const simulation = new PutSimulation(seed);
  const again = `node scripts/simulate.mjs --seed ${seed} --way puts`;
  const realTurns = simulateTurns(simulation.time, seed % 2 === 0);
  return runIn(simulation.world, again, () => simulation.run()).finally(realTurns);
}

class PutSimulation implements Service {
  readonly time: VirtualTime;
  readonly world: World;
  readonly calls: Calls;
  readonly keys = [];
  readonly replicas = 3;
  readonly isBusy = false;
  private readonly nodes: Instance[];
  private readonly checker = new RegisterChecker((error) => this.time.fail(error));
  private readonly onPut = new Map<string, () => void>();
  private isFlooding = false;
  private lastId = 0;

  constructor(seed: number) {
    this.time = new VirtualTime(seed);
    this.world = new World(this.time, PutEngine);
    this.calls = new Calls(this.time);
    this.nodes = ["s1", "s2", "s3"].map((name) => new Instance(this, name));
  }

  options(): NodeOptions {
    return { seeds: this.nodes.map(({ listen }) => listen), nodeProbationPeriod: 0 };
  }

  async run(): Promise<number> {
    const { time, world, nodes } = this;
    for (const node of nodes) node.start();
    await time.until("a cluster", () => nodes.every(({ fleet }) => fleet !== undefined));
    await this.onAll((node) => kvOf(node).openKeyspace(REGISTERS, this.checker.module(node.name)));
    const { id } = nodes[0]!.lifecycle!.core().group(`${REGISTERS}_0`)!;
    for (let round = 0; round < ROUNDS; round++) {
      await time.run(REST_MS);
      const group = world.groupOf(id)!;
      this.checker.isStable = time.chance(0.9);
      if (!this.checker.isStable)
        time.schedule(undefined, time.between(0, 40), () => group.depose(time.chance(0.5)));
      const work = time.pick([this.command, this.failure, this.transaction])!;
      const caller = time.pick([...nodes, nodes.find((it) => it.id === group.leader) ?? nodes[0]])!;
      const readGapMs = time.pick([2, 40])!;
      this.isFlooding = true;
      await this.onAll((node, at) =>
        Promise.all([
          this.flood(node, KEYS[at]!),
          this.read(node, readGapMs),
          node === caller && this.useKeys(node, work),
        ]),
      );
    }
    return (world.running as PutEngine[]).reduce((sum, { puts }) => sum + puts, 0);
  }

  private async onAll(work: (node: Instance, at: number) => Promise<unknown>): Promise<void> {
    const { time, nodes } = this;
    let left = nodes.length;
    for (const [at, node] of nodes.entries()) {
      const done = time.as(node.owner, () => work(node, at));
      done.then(() => left--).catch((error) => time.fail(error));
    }
    await time.until("end of the calls", () => left === 0, 10_000);
  }

  private async flood(node: Instance, key: string): Promise<void> {
    while (this.isFlooding) {
      const value = { count: ++this.lastId * PUT_STEP };
      const put = () => this.send(node, key, { type: "set", value }).then(() => value.count);
      this.checker.wrote(node.name, key, await this.checker.observe("a put", key, put));
      this.onPut.get(key)?.();
      // Some gaps let a stale value survive until it is read.
      if (this.time.chance(0.1)) await this.sleep(node, 30);
    }
  }

  /** Frequent queries keep the keys cached, and rare ones leave commands to load them. */
  private async read(node: Instance, readGapMs: number): Promise<void> {
    while (this.isFlooding) {
      const key = this.time.pick(KEYS)!;
      const query = () => kvOf(node).query(REGISTERS, key, null, PATIENT);
      await this.checker.observe("a query", key, async () => Number((await query()) ?? 0));
      await this.sleep(node, readGapMs);
    }
  }

  private async useKeys(node: Instance, work: PutSimulation["command"]): Promise<void> {
    // The races are closest just after a put has been answered.
    const afterPut = async (key: string) => {
      await new Promise<void>((resolve) => this.onPut.set(key, resolve));
      await this.sleep(node, 0);
      await work(node, key);
    };
    await this.sleep(node, 40);
    await Promise.all(KEYS.map(afterPut));
    await this.sleep(node, 20);
    this.isFlooding = false;
  }

  private readonly command = (node: Instance, key: string): Promise<unknown> => {
    const id = ++this.lastId;
    return this.checker.add("a command", key, id, () => this.send(node, key, { type: "add", id }));
  };

  /** A batch whose first command fails, which makes the leader reload the value. */
  private readonly failure = (node: Instance, key: string): Promise<unknown> => {
    const countIn = (error: unknown) => {
      const count = /the count is (\d+)/.exec(messageOf(error))?.[1];
      if (count === undefined) throw error;
      return Number(count);
    };
    const fail = () => this.send(node, key, { type: "fail", id: ++this.lastId }).catch(countIn);
    const failed = this.checker.observe("a failed command", key, fail);
    return Promise.all([failed, this.command(node, key)]);
  };

  private readonly transaction = (node: Instance, key: string): Promise<unknown> => {
    const id = ++this.lastId;
    const other = KEYS[(KEYS.indexOf(key) + 1) % KEYS.length]!;
    const operation = kvOf(node).atomic().command(REGISTERS, key, { type: "add", id });
    const commit = operation.query(REGISTERS, other, null).commit({ timeout: PATIENT.timeout });
    const result = (at: number) => async () => Number((await commit)[at] ?? 0);
    return Promise.all([
      this.checker.add("a transaction", key, id, result(0)),
      this.checker.observe("a transaction", other, result(1)),
    ]);
  };

  private async send(node: Instance, key: string, command: RegisterCommand): Promise<number> {
    return Number(await kvOf(node).command(REGISTERS, key, command, PATIENT));
  }

  private sleep({ owner }: Instance, most: number): Promise<void> {
    return this.time.pause(owner, this.time.between(0, most));
  }
}

function kvOf({ lifecycle }: Instance): RaftKVFunctions {
  return new RaftKVFunctions(lifecycle!);
}
