/**
 * Three nodes write while crowds of other senders evict their sessions. Responses are lost, so
 * retries and duplicates arrive after an eviction. Meanwhile shards split and merge, leaders change,
 * nodes pause and clocks jump. The eviction fence must keep every command from applying twice.
 */
import { Writer, writeKey } from "../../../ts/base/codec/index.ts";
import type { NodeOptions } from "../../../ts/config/options/node-options.ts";
import { entryOf } from "../../unit/replica/host/support.ts";
import { Calls, EXPECTED } from "../calls.ts";
import { allValues, useAll } from "../final-checks.ts";
import { runIn } from "../harness.ts";
import { checkCounts } from "../invariants/exact-counts.ts";
import { ExecutionChecker } from "../invariants/serial-execution.ts";
import type { NativeShardEngine } from "../native-shard-engine.ts";
import { Oracle } from "../oracle.ts";
import { allowLoadShedding, simulateTurns } from "../patch.ts";
import { changePolicies } from "../policies.ts";
import { VirtualTime } from "../virtual-time.ts";
import { World } from "../world.ts";
import { Instance, type Service } from "./instance.ts";

const ROUNDS = 12;
/** More senders than a shard has sessions for members. */
const CROWD_SIZE = 1_100;
/** Above the simulated nodes' ids, and below those of idempotency keys. */
const FIRST_SENDER = 2 ** 51;
const CLOCK_JUMP_MS_MAX = 300_000;

/** Runs a seed and returns how many retries the fence refused. @throws the broken invariant */
export async function simulateEviction(seed: number): Promise<number> {
  const eviction = new Eviction(seed);
  const again = `node scripts/simulate.mjs --seed ${seed} --way eviction`;
  const restores = [simulateTurns(eviction.time, seed % 2 === 0), allowLoadShedding()];
  EXPECTED.add("SESSION_EXPIRED");
  try {
    await runIn(eviction.world, again, () => eviction.run());
  } finally {
    EXPECTED.delete("SESSION_EXPIRED");
    for (const restore of restores) restore();
  }
  return eviction.calls.failures.get("SESSION_EXPIRED") ?? 0;
}

class Eviction implements Service {
  readonly time: VirtualTime;
  readonly world: World;
  readonly calls: Calls;
  readonly keys = Array.from({ length: 12 }, (_, at) => `key-${at}`);
  readonly replicas = 3;
  readonly nodes: Instance[];
  isBusy = true;
  private nextSender = FIRST_SENDER;

  constructor(seed: number) {
    const time = new VirtualTime(seed);
    this.time = time;
    this.world = new World(time);
    this.world.isSharing = seed % 4 >= 2;
    this.calls = new Calls(time);
    this.nodes = ["s1", "s2", "s3"].map((name) => new Instance(this, name));
    const oracle = new Oracle({
      keys: this.keys,
      executions: new ExecutionChecker(() => 0),
      happened: () => undefined,
      differs: (error) => time.fail(error),
    });
    this.world.watchers.push((...entry) => void oracle.apply(...entry));
  }

  options(): NodeOptions {
    return {
      seeds: this.nodes.map(({ listen }) => listen),
      nodeProbationPeriod: 0,
      statsCollectionInterval: 300,
      workflowExecutionInterval: 200,
      workflowLockPeriod: 5_000,
      shardIneligiblePeriodAfterSplitOrMerge: 200,
    };
  }

  async run(): Promise<void> {
    const { time, world, calls, nodes } = this;
    for (const node of nodes) node.start();
    await time.until("a cluster", () => nodes.every(({ keyspace }) => keyspace));
    for (const node of nodes) this.startBursts(node);
    changePolicies(world, nodes, () => this.isBusy);
    Object.assign(world.chaos, { lost: 0.15, doubled: 0.1 });
    for (let round = 0; round < ROUNDS; round++) {
      await time.run(time.between(100, 1_000));
      this.sendCrowd();
      if (time.chance(0.5)) this.injectFault();
    }
    this.isBusy = false;
    Object.assign(world.chaos, { lost: 0, doubled: 0 });
    await time.until("the results of all calls", () => calls.pending.size === 0);
    await time.run(8_000);
    // The fence may refuse retries, but never later commands.
    for (const node of nodes) await useAll({ ...this, nodes: [node] });
    checkCounts(calls.all, await allValues(this));
  }

  /** Keeps many commands in flight, so that most evictions hit some. */
  private startBursts(node: Instance): void {
    const { time, calls, keys } = this;
    void time.as(node.owner, async () => {
      while (this.isBusy) {
        void calls.command(node.keyspace!, node.process, time.pick(keys)!);
        await time.pause(node.owner, time.between(0, 80));
      }
    });
  }

  /** Has new senders forward one cancelled command each, which takes a session but changes no key. */
  private sendCrowd(): void {
    const { time, world } = this;
    const key = time.pick(this.keys)!;
    const writer = new Writer();
    writeKey(writer, key);
    const place = time.pick(this.nodes)!.lifecycle!.core().engine.hashKey(1, writer.copy());
    const group = place?.group ?? 0;
    const leader = world.engine(world.groupOf(group)?.leader ?? 0) as NativeShardEngine | undefined;
    if (!leader?.runsCommandsOf(group)) return;
    world.trace("a crowd writes to", group);
    const commands = [{ ...place, key, request: 1, argument: null, isWithdrawn: true }];
    for (let left = CROWD_SIZE; left > 0; left--) {
      const session = { node: this.nextSender++, incarnation: 1 };
      const entry = entryOf([{ ...session, number: 1, acknowledged: 0, commands }]);
      leader.run(group, entry, 0, true, () => undefined);
    }
  }

  private injectFault(): void {
    const { time, world } = this;
    const { owner, id } = time.pick(this.nodes)!;
    const engine = world.engine(id)!;
    const fault = time.pick(["depose", "pause", "clock"] as const);
    if (fault === "depose") {
      time.pick([...world.groups.values()].filter(({ leader }) => leader !== 0))?.depose(false);
    } else if (fault === "pause") {
      if (engine.isAwake && world.canMiss(id)) world.pause(engine, time.between(10, 3_000));
    } else {
      owner.ahead = time.between(-CLOCK_JUMP_MS_MAX, CLOCK_JUMP_MS_MAX);
      world.wasClockMoved = true;
    }
  }
}
