/** Runs a `DataModule` on a command log: the fleet, the directory and legacy consensus groups. */
import { isPromise } from "node:util/types";
import { withLegacyRules } from "../../base/codec/legacy-rules.ts";
import { Reader } from "../../base/codec/reader.ts";
import { checkStorable, HAS_METHODS } from "../../base/codec/storable.ts";
import {
  copyValue,
  decodeValue,
  encodeValue,
  readValue,
  writeValueLenient,
} from "../../base/codec/value.ts";
import { Writer } from "../../base/codec/writer.ts";
import { THROWN_MESSAGE_CHARACTERS_MAX } from "../../base/limits.ts";
import { Checksum } from "./checksum.ts";
import type { DataModule } from "./data-module.ts";
import {
  type ChecksumPass,
  type Command,
  EncodedResult,
  type EntryContext,
  Refusal,
  type RefusalCode,
  type Result,
  type SnapshotWriter,
  type StateMachine,
} from "./machine.ts";
import { truncate } from "./thrown.ts";

/** Size of a snapshot piece of a data module. */
const DATA_SNAPSHOT_PIECE_BYTES = 1024 * 1024;

/** Receives a machine's events while this node leads its group. */
export interface DataObserver<State, Arg, Ret, QArg, QRet> {
  /** A command has taken effect. */
  committed?(before: State, arg: Arg, ret: Ret, after: State): void;
  /** A query has been answered. */
  answered?(state: State, arg: QArg, ret: QRet): void;
  /** The observer itself threw, or a part of the state can't be stored. */
  failed?(error: unknown): void;
}

/** Converts a state that is not plain data to and from its snapshot form. */
export interface StateImage<State> {
  /** Converts the state to an encodable value. */
  pack(state: State): unknown;
  /** The inverse of `pack`. */
  unpack(image: unknown): State;
}

/**
 * The state machine of a `DataModule`.
 *
 * A callback that throws, or returns a promise or a malformed tuple, fails with `COMMAND_FAILED` or
 * `QUERY_FAILED` and does not replace the state. Results never share objects with the state.
 * Snapshots and checksums encode the whole state at once, so it should be of moderate size.
 */
export class DataMachine<State, Arg = unknown, Ret = unknown, QArg = Arg, QRet = Ret>
  implements StateMachine
{
  /** Set while this node leads the group, by the host. */
  observer: DataObserver<State, Arg, Ret, QArg, QRet> | null = null;
  protected module: DataModule<State, Arg, Ret, QArg, QRet>;
  private readonly image: StateImage<State> | null;
  private current: State;
  private pieces: Uint8Array[] = [];

  /** `image` is for internal machines. An application's state is encoded directly. */
  constructor(
    module: DataModule<State, Arg, Ret, QArg, QRet>,
    image: StateImage<State> | null = null,
  ) {
    this.module = module;
    this.image = image;
    this.current = this.first();
  }

  /** The current state, which callers must not modify. */
  get state(): State {
    return this.current;
  }

  apply(command: Command, _context: EntryContext): Result {
    const before = this.current;
    let arg: Arg;
    let ret: Ret;
    let after: State;
    let result: Result;
    let isCalling = false;
    try {
      arg = readValue(new Reader(command.bytes, command.argumentStart)) as Arg;
      isCalling = true;
      const outcome: unknown = this.module.command(before, arg);
      isCalling = false;
      [ret, after] = validateOutcome<Ret, State>(outcome);
      // With an image, the state itself need not be encodable.
      if (this.image === null) after = storable(after, before);
      result = toResult(ret);
    } catch (error) {
      return refusal("COMMAND_FAILED", error, isCalling);
    }
    this.current = after;
    this.observe((observer) => observer.committed?.(before, arg, ret, after));
    return result;
  }

  query(request: Uint8Array): Result {
    let arg: QArg;
    let ret: QRet;
    let result: Result;
    let isCalling = false;
    try {
      arg = decodeValue(request) as QArg;
      isCalling = true;
      ret = this.module.query(this.current, arg);
      isCalling = false;
      result = toResult(ret);
    } catch (error) {
      return refusal("QUERY_FAILED", error, isCalling);
    }
    this.observe((observer) => observer.answered?.(this.current, arg, ret));
    return result;
  }

  snapshot(): SnapshotWriter {
    const writer = new Writer();
    const state = this.image === null ? this.current : this.image.pack(this.current);
    writeValueLenient(writer, state, (path, kind) => {
      const message = `${kind} at ${path} of the state can't be stored: undefined from now on`;
      this.observer?.failed?.(new TypeError(message));
    });
    let rest: Uint8Array | null = writer.bytes.subarray(0, writer.length);
    return {
      next(bytes) {
        if (rest === null || rest.length === 0) return null;
        const length = Math.max(1, Math.min(bytes, DATA_SNAPSHOT_PIECE_BYTES));
        const piece = rest.subarray(0, length);
        rest = rest.subarray(length);
        return piece;
      },
      close() {
        rest = null;
      },
    };
  }

  checksum(): ChecksumPass {
    const sum = new Checksum();
    sum.addValue(this.current);
    return { next: () => sum.toString(), close: () => undefined };
  }

  reset(): void {
    this.current = this.first();
    this.pieces = [];
  }

  restore(piece: Uint8Array): void {
    this.pieces.push(piece.slice());
  }

  restored(): void {
    const pieces = this.pieces;
    this.pieces = [];
    if (pieces.length === 0) return;
    const state = decodeValue(Buffer.concat(pieces));
    this.current = this.image === null ? (state as State) : this.image.unpack(state);
  }

  private first(): State {
    return this.image === null ? initialState(this.module) : this.module.init();
  }

  private observe(call: (observer: DataObserver<State, Arg, Ret, QArg, QRet>) => void): void {
    const { observer } = this;
    if (observer === null) return;
    try {
      call(observer);
    } catch (error) {
      observer.failed?.(error);
    }
  }
}

/** A callback returned a value of the wrong shape. */
export class MalformedOutcome extends TypeError {}

/** Returns a new group's state. Throws if it cannot be stored. */
export function initialState<State>(
  module: Pick<DataModule<State, never, unknown>, "init">,
): State {
  // Existing groups must still open. New ones are checked when they are added.
  return withLegacyRules(() => storable(module.init()));
}

/** Validates a command's return value. Throws `MalformedOutcome`. */
export function validateOutcome<Ret, State>(outcome: unknown): [Ret, State] {
  refusePromise(outcome, "command returned a promise; it must not be async");
  if (!Array.isArray(outcome) || outcome.length !== 2) {
    throw new MalformedOutcome("command must return [result, next state]");
  }
  refusePromise(outcome[1], "command returned a promise as the next state");
  return [outcome[0] as Ret, outcome[1] as State];
}

/** Returns the state, or a plain copy if it has methods. Throws if it cannot be stored. */
function storable<State>(state: State, before?: State): State {
  const found = checkStorable(state, before);
  if (typeof found === "string") throw new TypeError(`the next state can't be stored: ${found}`);
  return found === HAS_METHODS ? copyValue(state) : state;
}

/** Encodes objects, so that callers share nothing with the state. */
function toResult(value: unknown): Result {
  switch (typeof value) {
    case "undefined":
    case "boolean":
    case "number":
    case "string":
    case "bigint":
      return value;
    case "object":
      if (value === null) return null;
      refusePromise(value, "the result is a promise");
      return new EncodedResult(encodeValue(value));
    default:
      throw new TypeError(`a ${typeof value} can't be a result`);
  }
}

/** Throws for a promise, and prevents its unhandled rejection. */
function refusePromise(value: unknown, message: string): void {
  if (!isPromise(value)) return;
  value.catch(() => undefined);
  throw new MalformedOutcome(message);
}

/** `isThrown` distinguishes the callback's own exception from a validation error. */
function refusal(code: RefusalCode, error: unknown, isThrown: boolean): Refusal {
  return new Refusal(code, messageOf(error), undefined, isThrown ? error : undefined);
}

function messageOf(error: unknown): string {
  if (isPromise(error)) error.catch(() => undefined);
  try {
    const text = error instanceof Error ? `${error.name}: ${error.message}` : String(error);
    return truncate(text, THROWN_MESSAGE_CHARACTERS_MAX);
  } catch {
    return "an error that can't be shown";
  }
}
