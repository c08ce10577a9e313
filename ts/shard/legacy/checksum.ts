/** The checksum of a legacy shard's replicated state. */

import { Checksum } from "../../replica/machine/checksum.ts";
import type { ChecksumPass } from "../../replica/machine/machine.ts";
import { writeComparableEntry } from "../protocol/entry-codec.ts";
import { originOf } from "./parked-commands.ts";
import { headerOf } from "./snapshot.ts";
import type { ShardState } from "./state.ts";
import { StateView } from "./view.ts";

/**
 * Incrementally hashes the owned range, status, change count, statistics, parked commands, and each
 * entry's key, value, size and version. The change log is derived data and excluded.
 * It costs as much as encoding the whole state.
 */
export class ShardChecksum implements ChecksumPass {
  private readonly sum = new Checksum();
  private readonly view: StateView;
  private bytes = 0;

  constructor(state: ShardState) {
    // Sessions are covered by the replica's own checksum.
    const { marks: _sessions, ...header } = headerOf(state);
    this.sum.addValue(header);
    for (const command of state.parking.list()) this.sum.addValue(originOf(command));
    this.view = new StateView(state, (entry) => {
      writeComparableEntry(this.sum.writer, entry);
      this.bytes += this.sum.writer.length;
      this.sum.addWritten();
    });
  }

  next(bytes: number): string | null {
    const end = this.bytes + bytes;
    const isEnough = () => this.bytes >= end;
    while (!isEnough()) {
      if (this.view.walk(isEnough)) continue;
      this.close();
      return this.sum.toString();
    }
    return null;
  }

  close(): void {
    this.view.close();
  }
}
