/** Commands that wait for a transferred range to open. */
import {
  type Command,
  type CommandOrigin,
  type EntryContext,
  PARKED,
  Refusal,
} from "../../replica/machine/machine.ts";

type RequestId = Pick<CommandOrigin, "node" | "incarnation" | "request">;

/** Milliseconds that a command waits in a shard for its range to arrive. */
export const PARKED_TIME_MS_MAX = 2_000;
/** Commands that a shard holds while it waits for a range to arrive. */
const PARKED_COMMANDS_MAX = 10_000;
/** Bytes of the commands that a shard holds while it waits for a range to arrive. */
const PARKED_BYTES_MAX = 4 * 1024 * 1024;

/** A command copied out of its log entry. */
export interface ParkedCommand extends Command {
  /** The log entry's time in Unix milliseconds. */
  readonly since: number;
}

/**
 * Holds commands that reach a receiver before it opens the range. Beyond a time, count or byte
 * limit, they are rejected and their senders retry.
 *
 * After one rejection, all further commands are rejected until the transfer ends. Otherwise a later
 * command from the same sender could overtake the rejected one.
 */
export class ParkedCommands {
  private commands = new Map<string, ParkedCommand>();
  private bytes = 0;
  private closed = false;

  get count(): number {
    return this.commands.size;
  }

  /** Whether a command has been rejected during this transfer. */
  get isClosed(): boolean {
    return this.closed;
  }

  /** Parks a command, ignoring duplicates. */
  park(command: Command, length: number, now: number): Refusal | typeof PARKED {
    const name = nameOf(command);
    if (this.commands.has(name)) return PARKED;
    if (
      this.closed ||
      this.commands.size >= PARKED_COMMANDS_MAX ||
      this.bytes + length > PARKED_BYTES_MAX
    ) {
      this.closed = true;
      return notYet();
    }
    this.add(copyOf(command, length, now));
    return PARKED;
  }

  /** Rejects all parked commands if the oldest has timed out. */
  expire(context: EntryContext): void {
    for (const { since } of this.commands.values()) {
      if (context.now - since < PARKED_TIME_MS_MAX) return;
      this.closed = true;
      for (const command of this.take()) context.settle(originOf(command), notYet());
      this.closed = true;
      return;
    }
  }

  /** Removes and returns all commands in arrival order, and accepts new ones again. */
  take(): ParkedCommand[] {
    const commands = this.list();
    this.commands = new Map();
    this.bytes = 0;
    this.closed = false;
    return commands;
  }

  /** Returns all commands in arrival order. */
  list(): ParkedCommand[] {
    return [...this.commands.values()];
  }

  /** Adds a command without checking limits, as when restoring a snapshot. */
  add(command: ParkedCommand): void {
    this.commands.set(nameOf(command), command);
    this.bytes += command.bytes.length;
  }

  /** Restores `isClosed` from a snapshot. */
  setClosed(closed: boolean): void {
    this.closed = closed;
  }
}

/** Copies only the fields that identify a command. */
export function originOf({ node, incarnation, request, hash }: CommandOrigin): CommandOrigin {
  return { node, incarnation, request, hash };
}

/** The name of a request, for use as a `Map` key. */
export function nameOf({ node, incarnation, request }: RequestId): string {
  return `${node}/${incarnation}/${request}`;
}

function copyOf(command: Command, length: number, now: number): ParkedCommand {
  const { keyStart, argumentStart, bytes, fingerprint } = command;
  return {
    ...originOf(command),
    fingerprint,
    bytes: bytes.slice(keyStart, keyStart + length),
    keyStart: 0,
    argumentStart: argumentStart - keyStart,
    since: now,
  };
}

/** The refusal for a command that would overtake an earlier one. */
export function outOfOrderRefusal(): Refusal {
  return new Refusal("NOT_YET", "an earlier command on the key awaits its retry; retry later");
}

function notYet(): Refusal {
  return new Refusal("NOT_YET", "the shard is about to own the key and can park no more commands");
}
