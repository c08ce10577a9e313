/**
 * The state of one of the cluster's own groups as this node knows it. It does not go back with the replica
 * that it comes from, which begins with nothing when it is made anew or takes a snapshot: callers would be
 * told that keyspaces and groups are gone.
 */
import type { DataMachine } from "../machine/data-machine.ts";
import type { Replica } from "./replica.ts";

/** See the head of this file. */
export class KnownState<State> {
  /** Makes the machine for a replica. */
  readonly machine: () => DataMachine<State>;
  private replica: Replica | undefined;
  private known: State | undefined;
  /** That of the last entry in it: a snapshot tells its time, and not its index. */
  private time = 0;
  /** Tells entries of one time apart: that stands still after a leader whose clock was ahead. */
  private index = 0;

  constructor(machine: () => DataMachine<State>) {
    this.machine = machine;
  }

  /** `undefined` until there is a replica, or an image. */
  get state(): State | undefined {
    const { replica } = this;
    // One that leads has all there is, which after a lost majority may be less.
    if (replica?.whole && (replica.leading || this.isReachedBy(replica))) {
      this.known = (replica.machine as DataMachine<State>).state;
      this.time = replica.time;
      this.index = replica.applied;
    }
    return this.known;
  }

  /** Takes the state from a replica, once that has come as far. */
  follow(replica: Replica): void {
    this.replica = replica;
  }

  /** Takes the state as another node has it, in place of a replica's. */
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
