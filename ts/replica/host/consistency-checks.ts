/** Detects replicas whose state has diverged from their leader's. */
import { decodeValue } from "../../base/codec/value.ts";
import { type Slice, scheduler } from "../../base/flow/scheduler.ts";
import { type ChecksumPass, type Command, Refusal, type Result } from "../machine/machine.ts";
import type { NativeMachine } from "../machine/native-machine.ts";
import type { HostCommandRunner, Replica } from "./replica.ts";

/** Bytes that a checksum pass processes between clock checks. */
const CHECKSUM_STEP_BYTES = 16 * 1024;

/** The checksum that a leader announces in the log. */
export interface LeaderChecksum {
  /** Index of the entry that began the comparison. */
  readonly index: number;
  readonly checksum: string;
  /** The leader's node id, and the term in which it led at that index. */
  readonly node: number;
  readonly term: number;
}

/** A checksum mismatch between a replica and its leader. */
export interface Difference extends LeaderChecksum {
  /** The checksum of this node's replica; `checksum` is its leader's. */
  readonly own: string;
}

/** A completed checksum. */
export interface ChecksumResult {
  readonly index: number;
  readonly checksum: string;
  /** Milliseconds spent on the event loop or on an engine thread. */
  readonly took: number;
}

/** A log command addressed to the hosts rather than the state machine. */
export type HostCommand =
  /** Each replica is to compute the checksum of its state now; the result is the entry's index. */
  { readonly type: "begin" } | ({ readonly type: "compare" } & LeaderChecksum);

interface Check {
  readonly replica: Replica;
  readonly index: number;
  pass: ChecksumPass | null;
  checksum: string | null;
  claim: LeaderChecksum | null;
  took: number;
  /** Called with the result, or `null` when there will be none. */
  readonly waiting: ((checked: ChecksumResult | null) => void)[];
}

/**
 * At a `begin` entry, each replica starts a background checksum. A later `compare` entry carries
 * the leader's checksum.
 *
 * A restarted or lagging replica replays old comparisons. Only those from the current leader and
 * term are evaluated, because an earlier leader's state may have been the wrong one. A new leader
 * starts its own comparison.
 */
export class ConsistencyChecks implements HostCommandRunner {
  private readonly self: number;
  private readonly differs: (replica: Replica, difference: Difference) => void;
  private readonly checks = new Map<Replica, Check>();

  /** `differs` is called for each diverged replica. */
  constructor(self: number, differs: (replica: Replica, difference: Difference) => void) {
    this.self = self;
    this.differs = differs;
  }

  /** Applies a `HostCommand` from the log. */
  command(replica: Replica, { bytes, argumentStart }: Command, index: number): Result {
    let command: HostCommand;
    try {
      command = decodeValue(bytes.subarray(argumentStart)) as HostCommand;
      if (command.type === "begin") this.begin(replica, index);
      else if (command.type === "compare") this.compare(replica, command);
    } catch (error) {
      return new Refusal("REJECTED", `the host's command cannot be carried out: ${String(error)}`);
    }
    return index;
  }

  /** Resolves to the result of the check that began at an index; `null`: there will be none. */
  result(replica: Replica, index: number): Promise<ChecksumResult | null> {
    if (replica.native !== null) return nativeChecksum(replica.native, index);
    const check = this.checks.get(replica);
    if (check?.index !== index) return Promise.resolve(null);
    if (check.checksum !== null) return Promise.resolve(checksumResult(check));
    return new Promise((resolve) => check.waiting.push(resolve));
  }

  /** Re-evaluates a comparison that was waiting for the leader to be known. */
  leaderChanged(replica: Replica): void {
    const check = this.checks.get(replica);
    if (check !== undefined) this.evaluate(check);
  }

  /** Cancels a replica's check because its state is replaced or untrusted. */
  cancel(replica: Replica): void {
    const check = this.checks.get(replica);
    if (check === undefined) return;
    this.checks.delete(replica);
    check.pass?.close();
    for (const notify of check.waiting) notify(null);
  }

  close(): void {
    for (const replica of [...this.checks.keys()]) this.cancel(replica);
  }

  private begin(replica: Replica, index: number): void {
    this.cancel(replica);
    // A quarantined replica is already known to differ.
    if (replica.quarantine !== null) return;
    const pass = replica.checksum();
    const rest = { checksum: null, claim: null, took: 0, waiting: [] };
    this.checks.set(replica, { replica, index, pass, ...rest });
    scheduler.schedule("background", this);
  }

  private compare(replica: Replica, claim: LeaderChecksum): void {
    const check = this.checks.get(replica);
    // A replica restored from a later snapshot has no checksum for that index.
    if (check?.index !== claim.index) return;
    check.claim = claim;
    // Deferred until the whole entry has been applied.
    queueMicrotask(() => this.evaluate(check));
  }

  /** Advances the unfinished checksums until the slice is over. */
  resume(slice: Slice): boolean {
    for (const check of this.checks.values()) {
      if (check.pass === null) continue;
      this.advance(check, slice);
      if (check.pass !== null || slice.isOver()) return true;
    }
    return false;
  }

  private advance(check: Check, slice: Slice): void {
    const { pass } = check;
    const begun = performance.now();
    try {
      do check.checksum = pass?.next(CHECKSUM_STEP_BYTES) ?? null;
      while (check.checksum === null && !slice.isOver());
    } catch {
      // A throwing getter in an application value must not stop the node.
      this.cancel(check.replica);
      return;
    }
    check.took += performance.now() - begun;
    if (check.checksum === null) return;
    check.pass = null;
    pass?.close();
    for (const notify of check.waiting.splice(0)) notify(checksumResult(check));
    this.evaluate(check);
  }

  private evaluate(check: Check): void {
    const { replica, claim, checksum } = check;
    if (this.checks.get(replica) !== check || claim === null || checksum === null) return;
    if (replica.term < claim.term) return;
    check.claim = null;
    if (replica.term > claim.term || replica.leader !== claim.node) return;
    if (claim.checksum === checksum) replica.verified = claim.index;
    else if (claim.node !== this.self) this.differs(replica, { ...claim, own: checksum });
  }
}

function checksumResult({ index, checksum, took }: Check): ChecksumResult {
  return { index, checksum: checksum as string, took };
}

async function nativeChecksum(
  machine: NativeMachine,
  index: number,
): Promise<ChecksumResult | null> {
  const begun = performance.now();
  const checksum = await machine.checksumAt(index);
  return checksum === null ? null : { index, checksum, took: performance.now() - begun };
}
