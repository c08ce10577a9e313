/** Runs interactive transactions that keep losing on reserved keys, where they cannot lose again. */
import { within } from "../../base/flow/deadline.ts";
import {
  type AttemptHistory,
  BatchCommit,
  BatchMember,
  type Committer,
  type RetryCause,
} from "./batch-commit.ts";
import { CallbackLocks } from "./callback-locks.ts";
import { BATCH_BYTES_MAX, type Batched, inServingOrder, KeyBatcher } from "./key-batcher.ts";
import type { AttemptFailure } from "./metrics.ts";
import { bytesOf, type Commit, Plan, type PlannedKey } from "./plan.ts";
import type { Reservation } from "./reservation.ts";
import { TimeLimit } from "./time-limit.ts";

/** The longest that the callbacks of a batch keep other writers from its keys. */
const CALLBACKS_MS_MAX = 2_000;
/** A batch starts this many callbacks at once, and further ones for a short time as those finish. */
const RUNNING_MAX = 16;
const ADMISSION_MS = 500;
const CALLBACKS_MAX = 64;
/** How long a batch waits for a shard that some of its callbacks may not need. */
const SHARD_WAIT_MS = 300;

/** A callback's view of its batch. */
interface ReservedBatch {
  readonly reservation: Reservation;
  readonly commit: BatchCommit;
  /** Resolves once no other callback is known to be using the key. */
  predecessors(key: PlannedKey): Promise<unknown> | undefined;
  /** Whether any of its callbacks is known to read the key. */
  isRead(key: PlannedKey): boolean;
}

/** The keys of a callback's earlier runs. */
type CallbackKeys = Pick<QueuedCallback, "keys" | "readKeys">;

/** One run of a transaction's callback, which waits for a batch and then takes part in it. */
export class QueuedCallback implements Batched {
  readonly keys: readonly PlannedKey[];
  /** Those of its keys that it reads. On the others, it need not wait for any callback. */
  readonly readKeys: readonly PlannedKey[];
  readonly history: AttemptHistory;
  readonly batchMax: number = CALLBACKS_MAX;
  isWithdrawn = false;
  /** Set while its callback may use the batch. */
  private batch: ReservedBatch | undefined;
  private readonly onAdmitted: () => void;
  private onLeft: (() => void) | undefined;

  constructor({ keys, readKeys }: CallbackKeys, history: AttemptHistory, onAdmitted: () => void) {
    this.keys = keys;
    this.readKeys = readKeys;
    this.history = history;
    this.onAdmitted = onAdmitted;
  }

  /** `undefined` if the keys could not be reserved, or the callback has taken too long. */
  get reservation(): Reservation | undefined {
    return this.batch?.reservation;
  }

  /** Whether a callback of the batch may continue from the key's draft. */
  needsDraft(key: PlannedKey): boolean {
    return this.batch !== undefined && (key.read !== undefined || this.batch.isRead(key));
  }

  /** Lets a key start from the uncommitted changes of the batch's earlier callbacks. */
  async inherit(key: PlannedKey): Promise<void> {
    await this.batch?.predecessors(key);
    const read = this.batch?.commit.find(key)?.read;
    if (read?.isWrite) key.read = key.inherited = read;
  }

  /** Commits with the rest of the batch, as `Coordinator.attempt`. It must have a reservation. */
  commit(commit: Commit): Promise<RetryCause | null> {
    const member = new BatchMember(commit, this.history);
    (this.batch as ReservedBatch).commit.add(member);
    this.leave();
    return member.outcome;
  }

  /** Lets the next callback have its keys. */
  leave(): void {
    this.isWithdrawn = true;
    this.batch = undefined;
    this.onLeft?.();
  }

  /** Starts the callback, and resolves when it leaves. */
  admit(batch: ReservedBatch | undefined): Promise<void> {
    this.batch = batch;
    this.onAdmitted();
    return new Promise((resolve) => {
      this.onLeft = resolve;
    });
  }
}

/**
 * Reserves the keys of a batch of transactions and runs their callbacks. On a key that they
 * share, one runs at a time and continues from the draft of the last. They then commit in one
 * attempt, which validates their reads as usual.
 */
export class ReservedBatches {
  private readonly committer: Committer;
  private readonly batcher = new KeyBatcher<QueuedCallback>((callbacks, limit) =>
    this.run(callbacks, limit),
  );

  constructor(committer: Committer) {
    this.committer = committer;
  }

  /** Whether this node already has a reserved batch on one of the keys. */
  isBusy(keys: readonly PlannedKey[]): boolean {
    return this.batcher.isBusy(keys);
  }

  /** Resolves when the callback may run. The caller must call `leave` afterwards. */
  async enter(keys: CallbackKeys, history: AttemptHistory): Promise<QueuedCallback> {
    const { promise: admitted, resolve: onAdmitted } = Promise.withResolvers<void>();
    const callback = new QueuedCallback(keys, history, onAdmitted);
    if (history.isAlone) void this.run([callback], TimeLimit.shared([history.limit]));
    else this.batcher.add(callback);
    await history.limit.wait(admitted).catch((error: unknown) => {
      callback.leave();
      throw error;
    });
    return callback;
  }

  /** Returns the callbacks that have to wait for the next batch. */
  private async run(
    callbacks: readonly QueuedCallback[],
    limit: TimeLimit,
  ): Promise<readonly QueuedCallback[]> {
    const plan = Plan.of(callbacks.flatMap((callback) => callback.keys));
    const reservation = await this.reserve(plan.keys, limit).catch(() => undefined);
    if (typeof reservation !== "object") {
      // Run them without a reservation. Only those that need the failed shard then fail too.
      for (const callback of callbacks) void callback.admit(undefined);
      return [];
    }
    const commit = new BatchCommit();
    const rest = await runCallbacks(callbacks, plan, { reservation, commit });
    await commit.withoutWithdrawn().run(this.committer, limit, reservation);
    reservation.release();
    return rest;
  }

  /** Outlasts a leader's move, after which the callbacks would otherwise all race each other. */
  private async reserve(
    keys: readonly PlannedKey[],
    limit: TimeLimit,
  ): Promise<Reservation | AttemptFailure> {
    let until: number | undefined;
    for (;;) {
      const result = await this.committer.reserve(keys, limit);
      if (result !== "moved" && result !== "unavailable") return result;
      until ??= performance.now() + SHARD_WAIT_MS;
      if (performance.now() >= until) return result;
      await limit.backOff(result);
    }
  }
}

/** Returns the callbacks that were not admitted. The first has its keys at once, so it has time. */
async function runCallbacks(
  callbacks: readonly QueuedCallback[],
  plan: Plan,
  batch: Pick<ReservedBatch, "reservation" | "commit">,
): Promise<readonly QueuedCallback[]> {
  const rest = inServingOrder(callbacks);
  const running = new Set<QueuedCallback>();
  const locks = new CallbackLocks<QueuedCallback>();
  const users = new Map<PlannedKey | undefined, number>();
  for (const key of rest.flatMap((callback) => callback.readKeys.map((it) => plan.find(it))))
    users.set(key, (users.get(key) ?? 0) + 1);
  const isRead = (key: PlannedKey) => users.has(plan.find(key));
  const admit = async (callback: QueuedCallback) => {
    const keys = new Set(callback.readKeys.map((key) => plan.find(key) as PlannedKey));
    const acquired = locks.acquire(callback, [...keys]);
    const predecessors = (used: PlannedKey) => {
      const key = plan.find(used);
      if (key === undefined) return undefined;
      if (keys.has(key)) return users.get(key) === 1 ? undefined : acquired;
      return acquired.then(() =>
        callback.isWithdrawn ? undefined : locks.acquireFurther(callback, key),
      );
    };
    running.add(callback);
    await callback.admit({ ...batch, predecessors, isRead });
    running.delete(callback);
    locks.release(callback);
  };
  const until = performance.now() + ADMISSION_MS;
  const admitWhileOpen = async () => {
    do {
      const callback = rest.shift();
      if (callback === undefined) return;
      if (!callback.isWithdrawn) await admit(callback);
    } while (performance.now() < until && bytesOf(batch.commit.keys) < BATCH_BYTES_MAX);
  };
  batch.reservation.extend(CALLBACKS_MS_MAX);
  await within(
    Promise.all(Array.from({ length: RUNNING_MAX }, admitWhileOpen)),
    CALLBACKS_MS_MAX,
    undefined,
  );
  for (const callback of running) {
    callback.history.stopBatching();
    callback.leave();
  }
  batch.reservation.extend();
  return rest.splice(0);
}
