/**
 * Which new groups this node begins in the place of their first member. That one's event loop may stand still
 * while its engine answers: the fleet does not miss it then, and names no other. Or it was the only voter with the
 * code, and is gone: the group gets to another node that has it only once it has begun.
 *
 * The other voters have their turns one after the other. Too early costs an election at most, for those who
 * begin a group with the same voters begin the same group.
 */
import { isInMemory } from "../durability.ts";
import { type FleetGroup, needsNoCode } from "../fleet/group.ts";
import { CREATOR_WAIT_MS } from "../limits.ts";
import { schedule } from "./schedule.ts";

/** See the head of this file. */
export class StandIns {
  private readonly node: number;
  private readonly due: (group: number) => void;
  /** What ends the wait for each group; `null`: it is this node's turn. */
  private readonly waits = new Map<number, (() => void) | null>();

  /** `due` hears of a group once it is this node's turn. */
  constructor(node: number, due: (group: number) => void) {
    this.node = node;
    this.due = due;
  }

  /** Is it this node's turn to begin a group? */
  has(group: number): boolean {
    return this.waits.get(group) === null;
  }

  /** Goes by what the fleet says of a group, and by whether its code and a replica are here. */
  follow(group: FleetGroup, isBound: boolean, isStored: boolean): void {
    const { id, created, members } = group;
    // One in memory that was here before is begun anew where its code is (`forgotten-groups.ts`).
    const isAble = isBound ? !isStored : needsNoCode(group) && !(isInMemory(group) && isStored);
    // The program of this node has a turn in which to bind the code.
    const before = members.indexOf(this.node) + Number(!isBound);
    if (created || !isAble || before < 1) this.forget(id);
    else if (!this.waits.has(id)) {
      const turn = () => {
        this.waits.set(id, null);
        this.due(id);
      };
      this.waits.set(id, schedule(before * CREATOR_WAIT_MS, turn));
    }
  }

  /** A group has begun, or never will. */
  forget(group: number): void {
    this.waits.get(group)?.();
    this.waits.delete(group);
  }
}
