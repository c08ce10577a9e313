/**
 * The machine of a shard whose state the engine keeps. Its host applies nothing: on the node that
 * leads the machine runs commands, and writes what came of them.
 */
import type {
  ChecksumPass,
  ReadGate,
  Result,
  SnapshotWriter,
  StateCopy,
  StateMachine,
} from "./machine.ts";

/** Events that the engine gave, as whoever handles one reads them. */
export interface EventBytes {
  readonly bytes: Uint8Array;
  readonly words: Int32Array;
  readonly floats: DataView;
  /** When it gave them. */
  readonly cameAt: number;
}

/** One node in one opening of its data directory. */
export interface SessionId {
  readonly node: number;
  readonly incarnation: number;
}

/** See the head of this file. */
export abstract class KeptMachine implements StateMachine {
  gate: ReadGate | null = null;

  /** This node leads now, with everything of earlier terms applied, or it does no longer. */
  abstract lead(isLeading: boolean, isElected: boolean): void;
  /** Handles an event about commands; its rest begins at word `at`. */
  abstract handle(type: number, from: EventBytes, at: number): void;
  /** Those of these requests that have yet to run here are not to. */
  abstract withdraw(sender: SessionId, requests: readonly number[]): void;
  /** Hands over what came of the commands since this was last called. */
  abstract flush(): void;
  /** Something failed that should not have. The state is as it was: what is under way is asked for again. */
  abstract giveUp(error: unknown): void;
  /** The node is about to close: resolves once the log has what is to be known at the next start. */
  abstract finish(): Promise<void>;
  /** The host handles the group no more. */
  abstract end(): void;
  abstract query(request: Uint8Array): Result;
  /** How often keys have changed. */
  abstract get changes(): number;
  /** Index of the last entry that the state has. */
  abstract get applied(): number;
  /** The checksum of the state behind an entry that asks for it; `null`: there is none. */
  abstract checksumAt(index: number): Promise<string | null>;
  /** The state as it is now, for a replica that differs. */
  abstract copy(): StateCopy;

  apply(): never {
    return keptByEngine();
  }

  snapshot(): SnapshotWriter {
    return keptByEngine();
  }

  checksum(): ChecksumPass {
    return keptByEngine();
  }

  reset(): void {
    keptByEngine();
  }

  restore(): void {
    keptByEngine();
  }

  restored(): void {
    keptByEngine();
  }
}

function keptByEngine(): never {
  throw new Error("the engine keeps the state of this shard, and was asked for it here");
}
