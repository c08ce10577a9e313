/** Runs interactive transactions that keep losing on reserved keys, where they cannot lose again. */
import { within } from "../../base/flow/deadline.ts";
import { BATCH_BYTES_MAX, type Batched, inServingOrder, KeyBatcher } from "./key-batcher.ts";
import type { AttemptFailure } from "./metrics.ts";
import { bytesOf, type Commit, Plan, type PlannedKey } from "./plan.ts";
import type { Reservation } from "./reservation.ts";
import { type Committer, type Contender, Share, SharedCommit } from "./shared-commit.ts";
import { TimeLimit } from "./time-limit.ts";
import { TurnLocks } from "./turn-locks.ts";

/** The longest that the callbacks of a turn keep other writers from its keys. */
const TURN_MS_MAX = 2_000;
/** A turn starts this many callbacks at once, and further ones for a short time as those finish. */
const RUNNING_MAX = 16;
const ADMISSION_MS = 500;
const SEATS_MAX = 64;
/** How long a turn waits for a shard that some of its seats may not need. */
const SHARD_WAIT_MS = 300;

/** A seat's view of its turn. */
interface Turn {
  readonly reservation: Reservation;
  readonly shared: SharedCommit;
  /** Resolves once no other seat is known to be using the key. */
  predecessors(key: PlannedKey): Promise<unknown> | undefined;
}

/** One transaction's place in a turn. */
export class Seat implements Batched {
  readonly keys: readonly PlannedKey[];
  readonly contender: Contender;
  readonly batchMax: number = SEATS_MAX;
  isWithdrawn = false;
  /** Set while its callback may use the turn. */
  private turn: Turn | undefined;
  private readonly onAdmitted: () => void;
  private onLeft: (() => void) | undefined;

  constructor(keys: readonly PlannedKey[], contender: Contender, onAdmitted: () => void) {
    this.keys = keys;
    this.contender = contender;
    this.onAdmitted = onAdmitted;
  }

  /** `undefined` if the keys could not be reserved, or the callback has taken too long. */
  get reservation(): Reservation | undefined {
    return this.turn?.reservation;
  }

  /** Lets a key start from the uncommitted changes of the turn's earlier callbacks. */
  async inherit(key: PlannedKey): Promise<void> {
    await this.turn?.predecessors(key);
    const read = this.turn?.shared.find(key)?.read;
    if (read?.isWrite) key.read = key.inherited = read;
  }

  /** Commits with the rest of the turn, as `Coordinator.attempt`. It must have a reservation. */
  commit(commit: Commit): Promise<AttemptFailure | null> {
    const share = new Share(commit, this.contender);
    (this.turn as Turn).shared.add(share);
    this.leave();
    return share.outcome;
  }

  /** Passes the turn on. */
  leave(): void {
    this.isWithdrawn = true;
    this.turn = undefined;
    this.onLeft?.();
  }

  /** Starts the callback, and resolves when it leaves. */
  admit(turn: Turn | undefined): Promise<void> {
    this.turn = turn;
    this.onAdmitted();
    return new Promise((resolve) => {
      this.onLeft = resolve;
    });
  }
}

/**
 * A turn reserves the keys of a batch of transactions and runs their callbacks. On a key that they
 * share, one runs at a time and continues from the draft of the last. They then commit in one
 * attempt, which validates their reads as usual.
 */
export class Turns {
  private readonly committer: Committer;
  private readonly batcher = new KeyBatcher<Seat>((seats, limit) => this.run(seats, limit));

  constructor(committer: Committer) {
    this.committer = committer;
  }

  /** Whether transactions of this node already take turns on one of the keys. */
  isBusy(keys: readonly PlannedKey[]): boolean {
    return this.batcher.isBusy(keys);
  }

  /** Resolves when the callback may run. The caller must `leave` the seat afterwards. */
  async enter(keys: readonly PlannedKey[], contender: Contender): Promise<Seat> {
    let onAdmitted = (): void => undefined;
    const admitted = new Promise<void>((resolve) => {
      onAdmitted = resolve;
    });
    const seat = new Seat(keys, contender, onAdmitted);
    if (contender.isAlone) void this.run([seat], TimeLimit.shared([contender.limit]));
    else this.batcher.add(seat);
    await contender.limit.wait(admitted).catch((error: unknown) => {
      seat.leave();
      throw error;
    });
    return seat;
  }

  /** Returns the seats that have to wait for the next turn. */
  private async run(seats: readonly Seat[], limit: TimeLimit): Promise<readonly Seat[]> {
    const plan = Plan.of(seats.flatMap((seat) => seat.keys));
    const reservation = await this.reserve(plan.keys, limit).catch(() => undefined);
    if (typeof reservation !== "object") {
      // Each meets the obstacle in an ordinary run, if it still concerns its keys.
      for (const seat of seats) void seat.admit(undefined);
      return [];
    }
    const shared = new SharedCommit();
    const rest = await runCallbacks(seats, plan, { reservation, shared });
    await shared.withoutWithdrawn().run(this.committer, limit, reservation);
    reservation.release();
    return rest;
  }

  /** Outlasts a leader's move, after which the seats would otherwise all race each other. */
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

/** Returns the seats that were not admitted. The first has its keys at once, so it always has time. */
async function runCallbacks(
  seats: readonly Seat[],
  plan: Plan,
  turn: Omit<Turn, "predecessors">,
): Promise<readonly Seat[]> {
  const rest = inServingOrder(seats);
  const running = new Set<Seat>();
  const locks = new TurnLocks<Seat>();
  const users = new Map<PlannedKey | undefined, number>();
  for (const key of rest.flatMap((seat) => seat.keys.map((it) => plan.find(it))))
    users.set(key, (users.get(key) ?? 0) + 1);
  const admit = async (seat: Seat) => {
    const keys = new Set(seat.keys.map((key) => plan.find(key) as PlannedKey));
    const acquired = locks.acquire(seat, [...keys]);
    const predecessors = (used: PlannedKey) => {
      const key = plan.find(used);
      if (key === undefined) return undefined;
      if (keys.has(key)) return users.get(key) === 1 ? undefined : acquired;
      return acquired.then(() => (seat.isWithdrawn ? undefined : locks.acquireFurther(seat, key)));
    };
    running.add(seat);
    await seat.admit({ ...turn, predecessors });
    running.delete(seat);
    locks.release(seat);
  };
  const until = performance.now() + ADMISSION_MS;
  const admitWhileOpen = async () => {
    do {
      const seat = rest.shift();
      if (seat === undefined) return;
      if (!seat.isWithdrawn) await admit(seat);
    } while (performance.now() < until && bytesOf(turn.shared.keys) < BATCH_BYTES_MAX);
  };
  turn.reservation.extend(TURN_MS_MAX);
  await within(
    Promise.all(Array.from({ length: RUNNING_MAX }, admitWhileOpen)),
    TURN_MS_MAX,
    undefined,
  );
  for (const seat of running) {
    seat.contender.setBack(true);
    seat.leave();
  }
  turn.reservation.extend();
  return rest.splice(0);
}
