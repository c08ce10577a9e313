/** A legacy shard for the tests of range transfer, as the sender of a migration. */
import type { Refusal } from "../../../ts/replica/machine/machine.ts";
import type { ValuePerKey } from "../../../ts/shard/module/module.ts";
import {
  type ShardCommand,
  type ShardRead,
  type ShardReadReply,
  type ShardReply,
  type StatusReply,
  shardRead,
} from "../../../ts/shard/protocol/requests.ts";
import {
  type Answered,
  type Attempt,
  type CreateShard,
  hashed,
  type Surroundings,
  type TestShard,
} from "../../unit/cluster/resharding/shard.ts";
import { digestOf, END, Group } from "./harness.ts";

/** Batch numbers move with a range, so all shards share the counter. */
let batches = 0;

export class LegacyTestShard implements TestShard {
  static readonly create: CreateShard = (id, range, surroundings) =>
    new LegacyTestShard(new Group(id, observed(surroundings), range, id));
  load = 0;
  private readonly group: Group;

  constructor(group: Group) {
    this.group = group;
  }

  get released(): TestShard["released"] {
    return this.group.settled;
  }

  get logLength(): number {
    return this.group.log.length;
  }

  send({ isRetry: retry, ...attempt }: Attempt): Answered {
    const { hash, fingerprint } = hashed(attempt.key);
    const batch = ++batches;
    return this.group.commit({
      ...attempt,
      incarnation: 1,
      batch,
      retry,
      hash,
      fingerprint,
    });
  }

  acknowledge(node: number, below: number): void {
    // Request 0 is already acknowledged, so only the session changes.
    const session = { node, incarnation: 1, batch: ++batches, acknowledged: below };
    this.group.commit({ ...session, request: 0, retry: false, hash: 0, argument: null });
  }

  tell(step: ShardCommand): ShardReply | Refusal {
    return this.group.tell(step);
  }

  read(read: ShardRead): ShardReadReply | Refusal {
    return this.group.read(read);
  }

  status(): StatusReply {
    return this.read(shardRead.status()) as StatusReply;
  }

  get(key: string): unknown {
    return this.group.get(key);
  }

  digest(): string {
    const { machine, sessions } = this.group;
    const results = sessions.within(0, END).map(({ request, result }) => [request, result]);
    // Batch numbers only increase, so including them would defeat pruning.
    const marks = sessions.marks().map(({ lastBatch: _counter, ...mark }) => mark);
    return digestOf(machine) + JSON.stringify([results, marks]);
  }

  cloner(): (surroundings: Surroundings) => LegacyTestShard {
    const clone = this.group.cloner();
    return (surroundings) => new LegacyTestShard(clone(observed(surroundings)));
  }

  catchUp(leader: this): void {
    for (const entry of leader.group.log.slice(this.logLength)) this.group.applyEntry(entry);
  }
}

/** Reports each command that returns, since a legacy shard runs only committed ones. */
function observed({ module, committed }: Surroundings): ValuePerKey {
  const command: ValuePerKey["command"] = (value, size, key, argument, context) => {
    const outcome = module.command(value, size, key, argument, context);
    committed?.(key as string, argument);
    return outcome;
  };
  return { ...module, command };
}
