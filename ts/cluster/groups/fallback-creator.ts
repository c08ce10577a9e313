/** Fallback for new groups whose first member fails to initialize them. */
import { isInMemory } from "../../base/durability.ts";
import { type FleetGroup, isNativeGroup } from "../placement/group.ts";
import { schedule } from "../timer.ts";

/** Time that a voter of a new group gives each preceding voter to initialize the group. */
const CREATOR_WAIT_MS = 4_000;

/** This node's wait for its turn to initialize a group. */
interface Wait {
  /** Turns that other voters have let pass. */
  turns: number;
  isOver: boolean;
  /** Cancels the timer of the current turn, if there is one. */
  cancel?: (() => void) | undefined;
}

/**
 * Decides when this node initializes a group instead of its first member. That member's event loop
 * may be blocked while its engine still responds, so the fleet names no replacement. Or it may have
 * failed as the only voter with the module, and a group cannot move before it is initialized.
 *
 * The other voters take turns, and skip those that they cannot reach. Acting too early costs at most
 * an election, because initializing with the same voters yields the same group.
 */
export class FallbackCreator {
  private readonly node: number;
  private readonly isReachable: (node: number) => boolean;
  private readonly reconcile: (group: number) => void;
  private readonly waits = new Map<number, Wait>();

  /** `reconcile` is called when it may be this node's turn for a group, and must call `follow`. */
  constructor(
    node: number,
    isReachable: (node: number) => boolean,
    reconcile: (group: number) => void,
  ) {
    this.node = node;
    this.isReachable = isReachable;
    this.reconcile = reconcile;
  }

  /** Whether it is this node's turn to initialize a group. */
  has(group: number): boolean {
    return this.waits.get(group)?.isOver === true;
  }

  /** Starts, ends or cancels the wait for a group. */
  follow(group: FleetGroup, isBound: boolean, isStored: boolean): void {
    const { id, created, members } = group;
    // `MemoryGroupRecovery` recreates a previously stored in-memory group where its module is.
    const isAble = isBound ? !isStored : isNativeGroup(group) && !(isInMemory(group) && isStored);
    // Allow the application one extra turn to bind the module.
    const extra = Number(!isBound);
    const position = members.indexOf(this.node);
    if (created || !isAble || position + extra < 1) {
      this.forget(id);
      return;
    }
    const wait = this.waits.getOrInsertComputed(id, () => ({ turns: 0, isOver: false }));
    const ahead = members.slice(0, position).filter(this.isReachable);
    wait.isOver ||= wait.turns >= ahead.length + extra;
    if (wait.isOver) return;
    wait.cancel ??= schedule(CREATOR_WAIT_MS, () => {
      wait.turns++;
      wait.cancel = undefined;
      this.reconcile(id);
    });
  }

  /** Ends the waits for a peer that has become unreachable. */
  peerLost(): void {
    for (const [id, { isOver }] of [...this.waits]) if (!isOver) this.reconcile(id);
  }

  /** Cancels the timer of a group that was initialized or removed. */
  forget(group: number): void {
    this.waits.get(group)?.cancel?.();
    this.waits.delete(group);
  }
}
