/** Collects the transactions of one node that meet on a key into batches. */
import { scheduler } from "../../base/flow/scheduler.ts";
import { TRANSACTION_KEYS_MAX } from "../../base/limits.ts";
import { bytesOf, type PlannedKey } from "./plan.ts";

/** The longest wait for a batch in flight, which may be stuck on a shard that others do not need. */
const WAIT_MS_MAX = 500;
/** The size of arguments and drafts at which a batch is full. */
export const BATCH_BYTES_MAX: number = 512 * 1024;

/** A transaction that waits for a batch. */
export interface Batched {
  readonly keys: readonly PlannedKey[];
  /** Whether its caller has stopped waiting. */
  readonly isWithdrawn: boolean;
  /** The size limit of a batch that starts with it. */
  readonly batchMax: number;
}

/** A batch in flight, and the transactions that wait for it. */
interface Lane<T> {
  readonly slots: readonly number[];
  waiting: T[];
  timer: NodeJS.Timeout | undefined;
}

/**
 * While a key has work in flight, later transactions on it wait, and then form the next batch in
 * arrival order. A transaction on idle keys waits for nothing. This only saves work: batches that
 * do overlap queue at the leaders.
 */
export class KeyBatcher<T extends Batched> {
  private readonly run: (batch: T[]) => Promise<readonly T[]>;
  private readonly lanes = new Map<number, Lane<T>>();
  /** Those that have changed lanes, which each may do once. */
  private readonly moved = new WeakSet<T>();

  /** `run` never rejects. It resolves to the transactions that it had no time for. */
  constructor(run: (batch: T[]) => Promise<readonly T[]>) {
    this.run = run;
  }

  isBusy(keys: readonly PlannedKey[]): boolean {
    return this.laneOf(keys) !== undefined;
  }

  /** Adds a transaction to the next batch on its keys, which starts at once if they are idle. */
  add(member: T): void {
    const lane = this.laneOf(member.keys);
    if (lane === undefined) this.start([member]);
    else this.follow(lane, [member]);
  }

  /** Marks idle keys as busy until `work` has settled. */
  async occupy<Result>(keys: readonly PlannedKey[], work: Promise<Result>): Promise<Result> {
    const lane = this.open(keys);
    try {
      return await work;
    } finally {
      this.finish(lane, 1, []);
    }
  }

  private laneOf(keys: readonly PlannedKey[]): Lane<T> | undefined {
    for (const key of keys) {
      const lane = this.lanes.get(slotOf(key));
      if (lane !== undefined) return lane;
    }
    return undefined;
  }

  private open(keys: readonly PlannedKey[]): Lane<T> {
    const lane = { slots: keys.map(slotOf), waiting: [], timer: undefined };
    for (const slot of lane.slots) if (!this.lanes.has(slot)) this.lanes.set(slot, lane);
    return lane;
  }

  private close(lane: Lane<T>): void {
    clearTimeout(lane.timer);
    for (const slot of lane.slots) if (this.lanes.get(slot) === lane) this.lanes.delete(slot);
  }

  private follow(lane: Lane<T>, members: readonly T[]): void {
    for (const member of members) lane.waiting.push(member);
    if (members.length > 0) lane.timer ??= setTimeout(() => this.advance(lane), WAIT_MS_MAX);
  }

  /** The callers that were just answered may have further transactions for the next batch. */
  private finish(lane: Lane<T>, count: number, unfinished: readonly T[]): void {
    if (count === 1 && lane.waiting.length + unfinished.length === 0) this.close(lane);
    else scheduler.atTurnEnd(() => this.advance(lane, unfinished));
  }

  private advance(lane: Lane<T>, unfinished: readonly T[] = []): void {
    this.close(lane);
    const next = [...unfinished];
    for (const member of lane.waiting.splice(0)) {
      // Lanes that share keys would otherwise stay apart, with smaller batches each.
      const other = this.moved.has(member) ? undefined : this.laneOf(member.keys);
      if (other === undefined) next.push(member);
      else {
        this.moved.add(member);
        this.follow(other, [member]);
      }
    }
    this.start(next.filter(({ isWithdrawn }) => !isWithdrawn));
  }

  /** Runs as many as fit one transaction's limits. The rest follow them. */
  private start(members: readonly T[]): void {
    const [first] = members;
    if (first === undefined) return;
    let [keys, bytes] = [0, 0];
    const end = members.findIndex((member, at) => {
      keys += member.keys.length;
      bytes += bytesOf(member.keys);
      const isFull = at >= first.batchMax || keys > TRANSACTION_KEYS_MAX || bytes > BATCH_BYTES_MAX;
      return at > 0 && isFull;
    });
    const batch = end < 0 ? [...members] : members.slice(0, end);
    const lane = this.open(batch.flatMap((member) => member.keys));
    this.follow(lane, members.slice(batch.length));
    void this.run(batch).then((unfinished) => this.finish(lane, batch.length, unfinished));
  }
}

/** Keys that collide merely share a batch. */
function slotOf({ route, hash }: PlannedKey): number {
  return (hash ^ route) & 0x3fff_ffff;
}
