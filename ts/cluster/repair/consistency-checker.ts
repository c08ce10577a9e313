/** Schedules consistency checks between the replicas of a group. */
import type { ChecksumResult, HostCommand } from "../../replica/host/consistency-checks.ts";
import type { Replica } from "../../replica/host/replica.ts";
import type { Cancel } from "../reconfiguration/reconciler.ts";

/** Poll interval for groups that are due for a replica comparison. */
export const COMPARISON_POLL_MS = 1_000;
/** Concurrent replica comparisons per node. */
export const COMPARISONS_AT_ONCE_MAX = 4;
/** Delay after a checksum pass on the leader's node, as a multiple of its duration. */
export const COMPARISON_DELAY_FACTOR = 20;

/** Dependencies of `ConsistencyChecker`. */
export interface ConsistencyCheckPorts {
  /** This node's id. */
  readonly node: number;
  /** Minimum milliseconds between two checks of a group. */
  readonly interval: number;
  /** The local replicas that are subject to checks. */
  replicas(): Iterable<Replica>;
  /** The local replica's checksum at a log index, or `null` if it has none. */
  result(replica: Replica, index: number): Promise<ChecksumResult | null>;
  /** Proposes a command to the group. */
  send(group: number, command: HostCommand): Promise<unknown>;
  /** Starts a one-shot timer; `delay` is in milliseconds. */
  schedule(delay: number, callback: () => void): Cancel;
  /** Monotonic time in milliseconds. */
  now(): number;
}

/** A replica's progress at its last check. */
interface LastCheck {
  /** When the check started. */
  at: number;
  term: number;
  changes: number;
  /** Forces another check even if nothing changes. */
  again: boolean;
  /** When the group was last found unchanged. */
  unchangedAt?: number;
}

/**
 * Starts checksum comparisons for the groups that this node leads. A group is due if its state or
 * term has changed, or if a member has restarted or been rebuilt.
 *
 * A check costs two log entries and one scan of the state per replica. Idle groups stay quiescent.
 * The delay before the next check grows with the duration of the last scan, which bounds the share
 * of event-loop time.
 */
export class ConsistencyChecker {
  private readonly ports: ConsistencyCheckPorts;
  private compared = new WeakMap<Replica, LastCheck>();
  private due: Replica[] = [];
  private running = 0;
  private cooldownUntil = 0;
  private timer: Cancel | undefined;
  private cancelCooldown: Cancel | undefined;
  private stopped = true;

  constructor(ports: ConsistencyCheckPorts) {
    this.ports = ports;
  }

  /** Starts polling for groups that are due. */
  start(): void {
    if (!this.stopped) return;
    this.stopped = false;
    this.poll();
  }

  /** Starts no further checks. */
  stop(): void {
    this.stopped = true;
    this.timer?.();
    this.cancelCooldown?.();
    this.cancelCooldown = undefined;
  }

  /** Checks a group at its next interval even if it has not changed. */
  recheck(replica: Replica): void {
    const compared = this.compared.get(replica);
    if (compared !== undefined) compared.again = true;
  }

  /** Rechecks all groups, because a restarted peer may have loaded a different state. */
  peerRestarted(): void {
    for (const replica of this.ports.replicas()) this.recheck(replica);
  }

  private poll(): void {
    if (this.stopped) return;
    const { interval } = this.ports;
    this.due = [...this.ports.replicas()].filter((replica) => this.isDue(replica));
    this.pump();
    this.timer = this.ports.schedule(Math.min(COMPARISON_POLL_MS, interval), () => this.poll());
  }

  private isDue(replica: Replica): boolean {
    if (!replica.leading || !replica.whole) return false;
    const compared = this.compared.get(replica);
    if (compared === undefined) return true;
    const [now, { interval }] = [this.ports.now(), this.ports];
    if (now - compared.at < interval) return false;
    const { term, changes, again, unchangedAt = Number.NEGATIVE_INFINITY } = compared;
    if (again || term !== replica.term) return true;
    // Reading `changes` is a native call, which adds up over many idle groups.
    if (now - unchangedAt < interval / 3) return false;
    if (changes !== replica.changes) return true;
    compared.unchangedAt = now;
    return false;
  }

  private pump(): void {
    while (!this.stopped && this.due.length > 0 && this.running < COMPARISONS_AT_ONCE_MAX) {
      const wait = this.cooldownUntil - this.ports.now();
      if (wait > 0) {
        this.cancelCooldown ??= this.ports.schedule(wait, () => {
          this.cancelCooldown = undefined;
          this.pump();
        });
        return;
      }
      const replica = this.due.shift() as Replica;
      if (this.isDue(replica)) void this.compare(replica);
    }
  }

  private async compare(replica: Replica): Promise<void> {
    const { term, group, changes } = replica;
    const { node } = this.ports;
    const compared = this.compared.get(replica) ?? { at: 0, term: 0, changes: 0, again: false };
    compared.at = this.ports.now();
    compared.again = false;
    this.compared.set(replica, compared);
    this.running++;
    try {
      const index = Number(await this.ports.send(group, { type: "begin" }));
      const checked = await this.ports.result(replica, index);
      if (checked === null) return;
      this.cooldownUntil = this.ports.now() + checked.took * COMPARISON_DELAY_FACTOR;
      // The checksum is authoritative only if this node still leads in the same term.
      if (!replica.leading || replica.term !== term) return;
      const { checksum } = checked;
      await this.ports.send(group, { type: "compare", index, checksum, node, term });
      Object.assign(compared, { term, changes });
    } catch {
      // There is no quorum, or some keys are unreadable. Retry at the next interval.
    } finally {
      this.running--;
      this.pump();
    }
  }
}
