/** This node's view of the fleet or the directory. */
import type { DataMachine } from "../machine/data-machine.ts";
import type { Replica } from "./replica.ts";

/** Orders the states of a system group: by the time of the last entry, then by its index. */
export interface StateVersion {
  readonly time: number;
  readonly index: number;
}

/**
 * The latest known state of a system group. It does not regress when its replica is recreated or
 * installs a snapshot; otherwise callers would briefly see no keyspaces or groups.
 */
export class KnownState<State> {
  /** Makes the machine for a replica. */
  readonly machine: () => DataMachine<State>;
  private replica: Replica | undefined;
  private known: State | undefined;
  /** The time of the state's last entry. Snapshots record a time but no index. */
  private time = 0;
  /** Breaks ties: entry time stands still after a leader whose clock was ahead. */
  private index = 0;

  constructor(machine: () => DataMachine<State>) {
    this.machine = machine;
  }

  /** `undefined` until there is a replica, or an image. */
  get state(): State | undefined {
    const { replica } = this;
    // A leader's state is authoritative, even if recovery from quorum loss made it older.
    if (replica?.whole && (replica.leading || this.isReachedBy(replica))) {
      this.known = (replica.machine as DataMachine<State>).state;
      this.time = replica.time;
      this.index = replica.applied;
    }
    return this.known;
  }

  /** The version of the state that `state` last returned. */
  get version(): StateVersion {
    return { time: this.time, index: this.index };
  }

  /** Uses a replica's state once it has caught up. */
  follow(replica: Replica): void {
    this.replica = replica;
  }

  /** Uses a snapshot from another node instead of a local replica. */
  read(image: Uint8Array): void {
    const machine = this.machine();
    machine.restore(image);
    machine.restored();
    this.replica = undefined;
    this.known = machine.state;
  }

  private isReachedBy({ time, applied, endsWithSnapshot }: Replica): boolean {
    if (time !== this.time) return time > this.time;
    return applied >= this.index || endsWithSnapshot;
  }
}
