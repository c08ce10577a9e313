/**
 * The directory's state as this node knows it. It does not go back with the replica that it comes from, which
 * begins with nothing when it is made anew or takes a snapshot: callers would be told that keyspaces are gone.
 */
import { directoryModule } from "../directory/directory.ts";
import type { DirectoryState } from "../directory/state.ts";
import type { Replica } from "../host/replica.ts";
import { DataMachine, type StateImage } from "../machine/data-machine.ts";

/** Without an image all of the state is encoded with each command, to see whether it can be. */
const AS_IT_IS: StateImage<DirectoryState> = {
  pack: (state) => state,
  unpack: (image) => image as DirectoryState,
};

/** The machine for a replica of the directory. */
export function directoryMachine(): DataMachine<DirectoryState> {
  return new DataMachine(directoryModule, AS_IT_IS);
}

/** See the head of this file. */
export class LocalDirectory {
  private replica: Replica | undefined;
  private known: DirectoryState | undefined;
  /** That of the last entry in it: a snapshot tells its time, and not its index. */
  private time = 0;

  /** `undefined` until there is a replica, or an image. */
  get state(): DirectoryState | undefined {
    const { replica } = this;
    // One that leads has all there is, which after a lost majority may be less.
    if (replica?.whole && (replica.leading || replica.time >= this.time)) {
      this.known = (replica.machine as DataMachine<DirectoryState>).state;
      this.time = replica.time;
    }
    return this.known;
  }

  /** Takes the state from a replica with a `directoryMachine`, once that has come as far. */
  follow(replica: Replica): void {
    this.replica = replica;
  }

  /** Takes the state as another node has it, in place of a replica's. */
  read(image: Uint8Array): void {
    const machine = directoryMachine();
    machine.restore(image);
    machine.restored();
    this.replica = undefined;
    this.known = machine.state;
  }
}
