/** The test oracle: the committed state of the whole cluster. */
import { decodeValue } from "../../ts/base/codec/value.ts";
import { directoryModule } from "../../ts/cluster/directory/directory.ts";
import { DIRECTORY_NAME, type DirectoryState } from "../../ts/cluster/directory/state.ts";
import {
  FLEET_GROUP,
  type FleetState,
  fleetImage,
  groupById,
} from "../../ts/cluster/placement/state.ts";
import { fleetModule } from "../../ts/cluster/placement/state-machine.ts";
import { toEventBuffer } from "../../ts/replica/addon/event-buffer.ts";
import { EVENT } from "../../ts/replica/addon/frames.ts";
import {
  type NativeShardSettings,
  shardPrefixLength,
} from "../../ts/replica/addon/shard-descriptor.ts";
import { ConsistencyChecks } from "../../ts/replica/host/consistency-checks.ts";
import { ForwardedResults, WaitingTickets } from "../../ts/replica/host/forwarded-results.ts";
import { Leases } from "../../ts/replica/host/leases.ts";
import { ReadIndexRounds } from "../../ts/replica/host/read-index.ts";
import { Replica } from "../../ts/replica/host/replica.ts";
import { DataMachine } from "../../ts/replica/machine/data-machine.ts";
import type { EntryContext } from "../../ts/replica/machine/machine.ts";
import { Sessions } from "../../ts/replica/machine/sessions.ts";
import { statusOf } from "../../ts/shard/leader/shard-status.ts";
import type { HashRange } from "../../ts/shard/protocol/status.ts";
import { KEYSPACE } from "./calls.ts";
import { eventFrames } from "./frames.ts";
import { Histories } from "./invariants/histories.ts";
import type { Owner } from "./invariants/one-owner.ts";
import type { ExecutionChecker } from "./invariants/serial-execution.ts";
import { Times } from "./invariants/time.ts";
import { NativeShardOracle } from "./native-shard-oracle.ts";
import { GROUP } from "./workloads/random.ts";
import type { Committed, Machine } from "./world.ts";

interface Descriptor {
  readonly name: string;
  readonly module: string;
  readonly settings: {
    readonly keyspace: string;
    readonly range: HashRange | null;
    readonly kept?: NativeShardSettings;
  };
}

/** A shard with all committed entries applied. */
export interface OracleShard extends Owner {
  readonly group: number;
  readonly statusName: string;
}

export interface OracleOptions {
  readonly keys: readonly string[];
  readonly executions: ExecutionChecker;
  /** Called when a command's effect commits in a native shard. */
  readonly happened: (command: string) => void;
  /** Called when a leader's checksum differs from the oracle's. */
  readonly differs: (error: Error) => void;
}

/**
 * Replicates the system groups and the clients' groups outside any node. It applies each entry at
 * the instant it commits, so global invariants never see lagging state.
 */
export class Oracle {
  readonly replicas = new Map<number, Replica>();
  /** Native shards and groups. */
  readonly kept = new Map<number, NativeShardOracle>();
  readonly histories: Histories;
  private readonly checks: ConsistencyChecks;
  private readonly times = new Times();
  private readonly keys: readonly string[];
  private readonly executions: ExecutionChecker;

  constructor({ keys, executions, happened, differs }: OracleOptions) {
    this.executions = executions;
    this.keys = keys;
    this.histories = new Histories(happened);
    this.checks = new ConsistencyChecks(0, ({ name }, { index }) =>
      differs(new Error(`the leader of ${name} differs at ${index}`)),
    );
  }

  get shards(): OracleShard[] {
    return this.nativeShards.map(nativeShardView);
  }

  get nativeShards(): NativeShardOracle[] {
    return [...this.kept.values()].filter(({ isGroup }) => !isGroup);
  }

  get directory(): DirectoryState | undefined {
    const replica = [...this.replicas.values()].find(({ name }) => name === DIRECTORY_NAME);
    return (replica?.machine as DataMachine<DirectoryState> | undefined)?.state;
  }

  get fleet(): FleetState | undefined {
    return (this.replicas.get(FLEET_GROUP)?.machine as DataMachine<FleetState> | undefined)?.state;
  }

  /** Whether a group is active rather than being removed. */
  isWanted(group: number): boolean {
    const { fleet } = this;
    if (group === FLEET_GROUP || fleet === undefined) return true;
    return groupById(fleet, group)?.state === "active";
  }

  /** Applies an entry and returns whether range ownership may have changed. */
  apply(group: Machine, index: number, { term, body }: Committed): boolean {
    if (group.isNative) return body !== null && this.applyNative(group, index, body);
    const replica = this.replicas.get(group.id) ?? this.attach(group);
    if (replica === undefined) return false;
    const isNew = replica.applied === 0;
    if (body === null) {
      replica.skipTo(index);
      return isNew;
    }
    const { words, floats, bytes } = toEventBuffer(eventFrames.entry(group.id, index, term, body));
    replica.apply(words, floats, bytes, EVENT.rest);
    const { context } = replica as unknown as { context: EntryContext };
    this.times.passed(group.id, context.now);
    return isNew;
  }

  private applyNative(group: Machine, index: number, body: Uint8Array): boolean {
    const known = this.kept.get(group.id);
    if (known !== undefined) return known.apply(index, body);
    const { kept } = descriptorOf(group).settings;
    if (kept?.keyspace !== KEYSPACE && kept?.keyspace !== GROUP) return false;
    const { keys, histories, executions, times } = this;
    const shard = new NativeShardOracle(group.id, kept, {
      keys,
      histories,
      executions,
      times,
    });
    this.kept.set(group.id, shard);
    shard.apply(index, body);
    return true;
  }

  /** The groups that were seen. */
  get groups(): number[] {
    return [...this.replicas.keys(), ...this.kept.keys()];
  }

  forget(group: number): void {
    this.kept.delete(group);
    this.replicas.delete(group);
  }

  private attach(group: Machine): Replica | undefined {
    const { id } = group;
    const { name } = descriptorOf(group);
    const sessions = new Sessions();
    const engine = {
      giveResults: () => false,
      readIndex: () => Promise.reject(new Error("nobody reads here")),
    };
    let machine: DataMachine<never>;
    if (id === FLEET_GROUP) {
      machine = new DataMachine(fleetModule, fleetImage) as DataMachine<never>;
    } else if (name === DIRECTORY_NAME) {
      machine = new DataMachine(directoryModule) as DataMachine<never>;
    } else {
      return undefined;
    }
    const replica = new Replica(id, name, machine, sessions, {
      self: { node: 0, incarnation: 0 },
      leases: new Leases({ leases: () => new ArrayBuffer(8), leaseClock: () => 0 }),
      readIndex: new ReadIndexRounds(engine),
      forwarded: new ForwardedResults(engine, sessions, new WaitingTickets()),
      checks: this.checks,
      settle: () => undefined,
    });
    this.replicas.set(id, replica);
    return replica;
  }
}

function descriptorOf({ descriptor }: Machine): Descriptor {
  return decodeValue(descriptor.subarray(shardPrefixLength(descriptor))) as Descriptor;
}

function nativeShardView({ group, standing }: NativeShardOracle): OracleShard {
  const { start, end, movingStart, movingEnd } = standing;
  const statusName = statusOf(standing);
  const isMoving = statusName === "handedOver";
  const handedOver = isMoving ? { start: movingStart, end: movingEnd } : null;
  return { group, range: { start, end }, statusName, handedOver };
}
