/** The host's interface to a native shard. */
import type {
  ChecksumPass,
  ReadGate,
  Result,
  SnapshotWriter,
  StateCopy,
  StateMachine,
} from "./machine.ts";

/** Views on a buffer of engine events. */
export interface EventBytes {
  readonly bytes: Uint8Array;
  readonly words: Int32Array;
  readonly floats: DataView;
  /** When the buffer was received. */
  readonly receivedAt: number;
}

/** Identifies a sender: a node, and one opening of its data directory. */
export interface SessionId {
  readonly node: number;
  readonly incarnation: number;
}

/**
 * A machine whose state is in the engine. JavaScript applies no log entries: the leader runs
 * commands and proposes their results.
 */
export abstract class NativeMachine implements StateMachine {
  gate: ReadGate | null = null;

  /** Updates the role. `isLeading` means elected, with all entries of earlier terms applied. */
  abstract lead(isLeading: boolean, isElected: boolean): void;
  /** Handles a command event whose payload starts at word `at`. */
  abstract handle(type: number, from: EventBytes, at: number): void;
  /** Cancels those of the requests that have not run yet. */
  abstract withdraw(sender: SessionId, requests: readonly number[]): void;
  /** Submits the results produced since the last call. */
  abstract flush(): void;
  /** Recovers from an internal error. The state is intact, and in-flight commands are retried. */
  abstract giveUp(error: unknown): void;
  /** Called before shutdown. Resolves once the log has the data needed at the next start. */
  abstract finish(): Promise<void>;
  /** Called when the replica is detached. */
  abstract end(): void;
  abstract query(request: Uint8Array): Result;
  /** The number of key changes so far. */
  abstract get changes(): number;
  /** The index of the last applied entry. */
  abstract get applied(): number;
  /** The checksum requested by the entry at `index`, or `null` if unavailable. */
  abstract checksumAt(index: number): Promise<string | null>;
  /** Copies the current state, to rebuild a diverged replica. */
  abstract copy(): StateCopy;

  /** Tells the engine whether the replica takes part in read leases. Only shards ever do. */
  allowReadLeases(_mayServe: boolean): void {}

  apply(): never {
    return throwUnsupported();
  }

  snapshot(): SnapshotWriter {
    return throwUnsupported();
  }

  checksum(): ChecksumPass {
    return throwUnsupported();
  }

  reset(): void {
    throwUnsupported();
  }

  restore(): void {
    throwUnsupported();
  }

  restored(): void {
    throwUnsupported();
  }
}

function throwUnsupported(): never {
  throw new Error("a native shard does not support this operation: its state is in the engine");
}
