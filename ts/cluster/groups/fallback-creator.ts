/** Fallback for new groups whose first member fails to initialize them. */
import { isInMemory } from "../../base/durability.ts";
import { type FleetGroup, isNativeGroup } from "../placement/group.ts";
import { schedule } from "../timer.ts";

/** Time that a voter of a new group gives each preceding voter to initialize the group. */
const CREATOR_WAIT_MS = 4_000;

/**
 * Decides when this node initializes a group instead of its first member. That member's event loop
 * may be blocked while its engine still responds, so the fleet names no replacement. Or it may have
 * failed as the only voter with the module, and a group cannot move before it is initialized.
 *
 * The other voters take turns. Acting too early costs at most an election, because initializing
 * with the same voters yields the same group.
 */
export class FallbackCreator {
  private readonly node: number;
  private readonly due: (group: number) => void;
  /** Cancels each group's timer. `null` once it is this node's turn. */
  private readonly waits = new Map<number, (() => void) | null>();

  /** `due` is called when it is this node's turn for a group. */
  constructor(node: number, due: (group: number) => void) {
    this.node = node;
    this.due = due;
  }

  /** Whether it is this node's turn to initialize a group. */
  has(group: number): boolean {
    return this.waits.get(group) === null;
  }

  /** Starts or cancels a group's timer. */
  follow(group: FleetGroup, isBound: boolean, isStored: boolean): void {
    const { id, created, members } = group;
    // `MemoryGroupRecovery` recreates a previously stored in-memory group where its module is.
    const isAble = isBound ? !isStored : isNativeGroup(group) && !(isInMemory(group) && isStored);
    // Allow the application one extra turn to bind the module.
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

  /** Cancels the timer of a group that was initialized or removed. */
  forget(group: number): void {
    this.waits.get(group)?.();
    this.waits.delete(group);
  }
}
