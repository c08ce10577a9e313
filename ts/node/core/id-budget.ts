/** A node's memory budget for idempotency keys. */

import { ID_RETENTION_MS } from "../../base/limits.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import { schedule } from "../../cluster/timer.ts";
import type { NativeShardInfo } from "../../replica/addon/engine-types.ts";
import type { Refusal } from "../../replica/machine/machine.ts";
import type { IdAdmission } from "../../shard/leader/write/shard-ids.ts";
import { idsFull } from "../../shard/protocol/refusals.ts";
import { TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";

/** The RPC that asks a member for its `Verdict`. Members of 0.5.0 reject it. */
const VERDICT_CALL = "ids.verdict";
const VERDICT_CALL_MS = 2_000;
/** How long a follower's verdict is used. */
const VERDICT_MS = 250;

/** How long a measurement is used: at least this, and longer with many replicas to read. */
const MEASUREMENT_MS_MIN = 100;
const MEASUREMENT_MS_PER_REPLICA = 1;

/** A share on top of the budget, which is divided equally among the keyspaces. */
const RESERVE_SHARE = 0.25;
/** The memory that a transaction's id still takes once it has been evicted to disk. */
const EVICTED_ID_BYTES = 16;

/** A shard keeps this much of its latest ids at any age (`RECENT_BYTES` in the state crate). */
const RETAINED_BYTES: number = 4 * 2 ** 20;
/** Those no longer count after `ID_RETENTION_MS`. Their age is known with this precision. */
const AGE_PRECISION_MS = 30_000;

/** Stands for a keyspace's name in consensus groups, which share one part of the reserve. */
const NO_KEYSPACE = "";

/** The keyspaces for which a node takes no new ids. Wire format. */
interface Verdict {
  readonly bytesMax: number;
  readonly full: readonly string[];
}

type ShardUsage = Pick<
  NativeShardInfo,
  "status" | "keys" | "bytes" | "idBytes" | "receivedIdBytes" | "needsIdClock"
>;

/** Dependencies of `IdBudget`. */
export interface IdBudgetPorts {
  readonly node: number;
  /** The option `memory`. */
  readonly bytesMax: number;
  readonly isDiskless: boolean;
  readonly calls: Pick<NodeRpc, "handle" | "call">;
  /** The groups with a replica on this node, whether or not it has their module. */
  storedGroups(): Iterable<number>;
  usage(group: number): ShardUsage | null;
  keyspaceOf(group: number): string | undefined;
  votersOf(group: number): readonly number[];
  nameOf(node: number): string;
}

/**
 * Counts the ids in all replicas on a node, and decides whether a leader may store another.
 *
 * A new id needs room on the leader and on every follower that answers. The decision is made before
 * the id is logged, so replicas never disagree about it. Measurements and verdicts are reused for a
 * moment, during which ids can exceed the budget.
 */
export class IdBudget implements IdAdmission {
  readonly bytesMax: number;
  private readonly ports: IdBudgetPorts;
  /** The bytes of each keyspace at the last measurement, plus those admitted since. */
  private readonly keyspaces = new Map<string, number>();
  private total = 0;
  private measuredUntil = Number.NEGATIVE_INFINITY;
  private oldIds = new Map<number, OldIds>();
  /** The followers that were asked lately, and the keyspaces for which they have no room. */
  private readonly followers = new Map<number, { full: Set<string>; refusal: Refusal } | null>();

  constructor(ports: IdBudgetPorts) {
    this.ports = ports;
    this.bytesMax = ports.bytesMax;
    ports.calls.handle(VERDICT_CALL, () => this.verdict());
  }

  /** The share of the budget in use. From 1, only keyspaces with few ids get new ones. */
  used(): number {
    this.measureIfDue();
    return this.total / this.bytesMax;
  }

  /** What `status` reports. */
  problems(): string[] {
    if (this.used() < 1) return [];
    const [name] = [...this.keyspaces].reduce((most, it) => (it[1] > most[1] ? it : most));
    const owner = name === NO_KEYSPACE ? "consensus groups have" : `keyspace ${name} has`;
    return [
      `its budget for idempotency keys is full, and ${owner} the largest part: return smaller results, or raise the memory option`,
    ];
  }

  refusal(group: number): Refusal | null {
    const { ports, followers } = this;
    const keyspace = this.keyspaceOf(group);
    this.measureIfDue();
    if (this.isFull(keyspace)) return idsFull(ports.nameOf(ports.node), this.bytesMax);
    for (const node of ports.votersOf(group)) {
      if (node === ports.node) continue;
      const follower = followers.get(node);
      if (follower === undefined) void this.ask(node);
      else if (follower?.full.has(keyspace)) return follower.refusal;
    }
    return null;
  }

  spend(group: number, bytes: number): void {
    const keyspace = this.keyspaceOf(group);
    const isEvictable = keyspace === TRANSACTION_IDS_KEYSPACE && !this.ports.isDiskless;
    this.add(keyspace, isEvictable ? EVICTED_ID_BYTES : bytes);
  }

  private keyspaceOf(group: number): string {
    return this.ports.keyspaceOf(group) ?? NO_KEYSPACE;
  }

  private add(keyspace: string, bytes: number): void {
    this.keyspaces.set(keyspace, (this.keyspaces.get(keyspace) ?? 0) + bytes);
    this.total += bytes;
  }

  private isFull(keyspace: string): boolean {
    const { keyspaces, bytesMax } = this;
    if (this.total < bytesMax) return false;
    return (keyspaces.get(keyspace) ?? 0) >= (bytesMax * RESERVE_SHARE) / keyspaces.size;
  }

  private measureIfDue(): void {
    const now = performance.now();
    if (now < this.measuredUntil) return;
    const { ports, oldIds: before } = this;
    this.keyspaces.clear();
    this.total = 0;
    this.oldIds = new Map();
    for (const group of ports.storedGroups()) {
      const usage = ports.usage(group);
      if (usage === null) continue;
      // The sender of a transfer is still charged for the ids that it is copying.
      const isReceiving = usage.status === "awaiting" || usage.status === "extending";
      const bytes = usage.idBytes - (isReceiving ? usage.receivedIdBytes : 0);
      // While some wait to expire, the shard has more than it will retain, and none is old.
      const retained = usage.needsIdClock ? Math.min(bytes, RETAINED_BYTES) : bytes;
      const old = before.get(group) ?? new OldIds(usage.needsIdClock ? 0 : retained);
      this.oldIds.set(group, old);
      const keyspace = this.keyspaceOf(group);
      this.add(keyspace, Math.max(0, bytes - old.update(retained, now)));
      if (keyspace === TRANSACTION_IDS_KEYSPACE)
        this.add(keyspace, ports.isDiskless ? usage.bytes : usage.keys * EVICTED_ID_BYTES);
    }
    const lastsMs = Math.max(MEASUREMENT_MS_MIN, this.oldIds.size * MEASUREMENT_MS_PER_REPLICA);
    this.measuredUntil = now + lastsMs;
  }

  private verdict(): Verdict {
    this.measureIfDue();
    const full = [...this.keyspaces.keys()].filter((keyspace) => this.isFull(keyspace));
    return { bytesMax: this.bytesMax, full };
  }

  /** Repeats while the follower is full. One that does not answer must not stop writes. */
  private async ask(node: number): Promise<void> {
    const { ports, followers } = this;
    followers.getOrInsert(node, null);
    try {
      const reply = await ports.calls.call(node, { type: VERDICT_CALL }, VERDICT_CALL_MS);
      const { bytesMax, full } = reply as Verdict;
      const refusal = idsFull(ports.nameOf(node), bytesMax);
      followers.set(node, full.length === 0 ? null : { full: new Set(full), refusal });
    } catch {
      followers.set(node, null);
    }
    schedule(
      VERDICT_MS,
      () => void (followers.get(node) ? this.ask(node) : followers.delete(node)),
    );
  }
}

/**
 * Estimates the ids that a replica retains although they have expired. They must not count: only
 * newer ids of the same shard displace them, so idle shards could fill the budget for good.
 */
class OldIds {
  private bytes: number;
  /** Earlier sizes of the retained ids, and when each is old. */
  private readonly pending: { readonly oldAt: number; bytes: number }[] = [];

  /** Ids of unknown age, as after a restart, are taken to be old. */
  constructor(bytes: number) {
    this.bytes = bytes;
  }

  /** Records the size of the retained ids, and returns that of the old ones. */
  update(retained: number, now: number): number {
    const { pending } = this;
    while (pending[0] !== undefined && pending[0].oldAt <= now) {
      this.bytes = pending[0].bytes;
      pending.shift();
    }
    const last = pending.at(-1);
    if (last !== undefined && last.oldAt > now + ID_RETENTION_MS) last.bytes = retained;
    else if (retained !== (last?.bytes ?? this.bytes))
      pending.push({ oldAt: now + ID_RETENTION_MS + AGE_PRECISION_MS, bytes: retained });
    return this.bytes;
  }
}
