/** Lifecycle hooks of groups: election, follower changes and restore from disk. */

import { catchHookRejection } from "../../config/logging/hook-failures.ts";
import type { GroupStatus } from "../../replica/addon/engine-types.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { NodeContext } from "../node-context.ts";
import { groupById } from "../placement/state.ts";
import { schedule } from "../timer.ts";
import { FollowerTracker } from "./follower-tracker.ts";

/** Poll interval while a leader waits for a change of its followers to commit. */
const FOLLOWERS_POLL_MS = 50;

/** The names of the lifecycle hook functions. */
export type GroupEvent =
  "onElected" | "onFollowerAdded" | "onFollowerRemoved" | "onRestoredFromFiles";

/** Delivers lifecycle events to a group's hook. */
export interface GroupEventListener {
  /** The application's hook, if any. */
  readonly hook: object | undefined;
  /** Delivers an event. `node` names the follower in follower events. Never throws. */
  hear(event: GroupEvent, ...node: string[]): void;
}

/** The lifecycle functions of a hook. `Subject` is their first argument. */
type GroupHook<Subject> = {
  readonly [event in GroupEvent]?: (subject: Subject, ...node: string[]) => void;
};

/** Calls a hook function if it is defined, and passes any error to `failed`. */
export function callGroupHook<Subject>(
  hook: GroupHook<Subject>,
  event: GroupEvent,
  subject: () => Subject,
  node: readonly string[],
  failed: (error: unknown) => void,
): void {
  try {
    if (hook[event] !== undefined) catchHookRejection(hook[event](subject(), ...node), failed);
  } catch (error) {
    failed(error);
  }
}

/** A locally led group that has a hook. */
interface LedGroup {
  readonly listener: GroupEventListener;
  readonly hook: object;
  readonly term: number;
  readonly followers: FollowerTracker;
  /** Whether a status poll is scheduled. */
  isPollScheduled: boolean;
}

/**
 * Calls the lifecycle hooks of locally led groups. `onElected` precedes the events that result from
 * that term as leader. Errors in hooks do not affect the group.
 */
export class GroupLifecycleHooks {
  private readonly core: NodeContext;
  private readonly led = new WeakMap<Replica, LedGroup>();
  /** Groups loaded from disk that have had no known leader since the node opened. */
  private readonly restored: Set<number>;

  constructor(core: NodeContext, stored: Iterable<number>) {
    this.core = core;
    this.restored = new Set(stored);
  }

  /**
   * Whether commands applied from now on should trigger hooks. This includes entries of earlier
   * terms that commit only after this node's election, since their hooks may never have run.
   * Entries already known to be committed are applied earlier. Native shards track hook delivery
   * themselves.
   */
  shouldCallCommandHooks(replica: Replica): boolean {
    const { leader, leading, native: kept, quarantine } = replica;
    if (leading || kept !== null) return leading;
    return leader === this.core.nodeId && quarantine === null;
  }

  /** Call when a replica's leader or hook changes. `listener` is `null` if it has no hook. */
  follow(replica: Replica, listener: GroupEventListener | null): void {
    const { core, led, restored } = this;
    const { group, leader, leading, ledTerm: term } = replica;
    const isRestored = restored.has(group);
    if (leading || (leader !== 0 && leader !== core.nodeId)) restored.delete(group);
    const hook = listener?.hook;
    if (!leading || listener === null || hook === undefined) {
      led.delete(replica);
      return;
    }
    const before = led.get(replica);
    if (before?.term === term && before.hook === hook) return;
    const isNew = groupById(core.fleet, group)?.confirmed === 0;
    const followers = new FollowerTracker(core.nodeId, isNew);
    led.set(replica, { listener, hook, term, followers, isPollScheduled: false });
    if (isRestored) listener.hear("onRestoredFromFiles");
    listener.hear("onElected");
  }

  /** Emits follower events based on a fresh group status. */
  observeStatus(group: number, status: GroupStatus): void {
    const replica = this.core.host.replica(group);
    const led = replica === undefined ? undefined : this.led.get(replica);
    if (led === undefined || status.role !== "leader") return;
    const changes = led.followers.changes(status);
    if (changes === null) {
      this.schedulePoll(group, led);
      return;
    }
    for (const node of changes.added) led.listener.hear("onFollowerAdded", this.core.nameOf(node));
    for (const node of changes.removed)
      led.listener.hear("onFollowerRemoved", this.core.nameOf(node));
  }

  private schedulePoll(group: number, led: LedGroup): void {
    if (led.isPollScheduled) return;
    led.isPollScheduled = true;
    schedule(FOLLOWERS_POLL_MS, () => {
      led.isPollScheduled = false;
      if (!this.core.isOpen) return;
      // If the replica has closed, the next leader tracks the members.
      this.core.engine.groupStatus(group).then(
        (status) => this.observeStatus(group, status),
        () => undefined,
      );
    });
  }
}
