/** Coordinates the sender and receiver of a range; see docs/internals/range-transfer.md. */

import {
  TRANSFER_CHUNK_BYTES,
  TRANSFER_INSTALLS_AT_ONCE,
  TRANSFER_INSTALLS_BYTES,
} from "../../base/limits.ts";
import { Refusal } from "../../replica/machine/machine.ts";
import { type CopyProgress, progressAfter } from "../../shard/protocol/copy-progress.ts";
import {
  type ChangesRead,
  type ChangesReply,
  type ChunkRead,
  type ChunkReply,
  type HandoffCertificate,
  type ShardCommand,
  type ShardRead,
  type ShardReadReply,
  type ShardReply,
  type StatusReply,
  shardCommand,
  shardRead,
} from "../../shard/protocol/requests.ts";
import type { TransferWorkflow } from "../directory/workflow.ts";
import type { Reservation, TransferCapacity } from "./capacity.ts";
import { CopyWindow, type RequestedChunk, weightOf } from "./copy-window.ts";

/** Remaining changes that are few enough to copy while the range is unavailable. */
const HANDOFF_CHANGES_MAX = 64;
/** Time after a successful copy for which the receiver is assumed to be available. */
export const RECEIVER_ALIVE_MS = 500;
/** Remaining changes that make a long pause, so that even a slow catch-up is worthwhile. */
const LONG_PAUSE_CHANGES = 4_096;
/** A slow catch-up leaves at most this share of the changes after each pass. */
const SLOW_CATCH_UP_SHARE = 0.9;
/** Passes that may fail to gain on that many changes, as during a burst of writes. */
const CATCH_UP_SETBACKS_MAX = 2;

/** A step cannot succeed, so its workflow must be aborted. */
export class FatalStepError extends Error {
  /** The sender has ended the transfer as aborted. */
  readonly senderAborted: boolean;

  constructor(message: string, senderAborted = false) {
    super(message);
    this.senderAborted = senderAborted;
  }
}

/** How far changes were read. */
type Position = Pick<ChangesReply, "watermark" | "trail">;

/** A chunk that has been read but not yet installed. */
type InFlightChunk = (ChunkReply | ChangesReply) & Reservation;

/** A transfer's dependencies. */
export interface TransferPorts {
  elapsed(): number;
  shardCommand(group: number, command: ShardCommand): Promise<ShardReply | Refusal>;
  shardRead(group: number, read: ShardRead): Promise<ShardReadReply | Refusal>;
}

/**
 * Any node may repeat any method after a crash: shards answer a repeated command with its original
 * outcome, and the fields here are only a cache. Keys are unavailable between handoff and open, so
 * that path has no directory commit and no timer.
 */
export class RangeTransfer {
  private readonly ports: TransferPorts;
  private readonly transfer: number;
  private readonly start: number;
  private readonly end: number;
  private readonly sender: number;
  private readonly receiver: number;
  private readonly isLegacyToNative: boolean;
  private readonly copyWindow: CopyWindow;
  /** The sender's initial watermark; `null` if another process began the transfer. */
  private since: number | null = null;
  /** Changes up to here have been installed; `null` when this process did not copy. */
  private position: Position | null = null;
  /** When the receiver installed the last chunk of the copy. */
  private copiedAt = Number.NEGATIVE_INFINITY;
  /** The handoff pause, once this process has opened the receiver. */
  pauseMs: number | null = null;
  /** The share of the range that the current copy has read, from 0 to 1. */
  copied = 0;

  constructor(ports: TransferPorts, workflow: TransferWorkflow, capacity: TransferCapacity) {
    const { transfer, start, end, sender, receiver } = workflow;
    if (receiver.group === null) throw new Error(`transfer ${transfer} has no receiver yet`);
    this.ports = ports;
    this.copyWindow = new CopyWindow(() => ports.elapsed(), capacity);
    this.transfer = transfer;
    this.start = start;
    this.end = end;
    this.sender = sender.group;
    this.receiver = receiver.group;
    this.isLegacyToNative = workflow.isForKept === true;
  }

  /** Prepares the receiver and starts change tracking at the sender. */
  async begin(): Promise<void> {
    const { transfer, start, end, sender, receiver } = this;
    const range = { start, end };
    const answered = this.copyWindow.timeStep();
    const [, reply] = await Promise.all([
      this.sendCommand(receiver, shardCommand.expect(transfer, range, sender), ["done"]),
      this.sendCommand(sender, shardCommand.begin(transfer, range, receiver), ["begun"]),
    ]);
    answered();
    if (reply.type === "begun") this.since = reply.watermark;
  }

  /** Copies the range in bounded chunks, then the changes made meanwhile. */
  async copy(): Promise<void> {
    this.position = null;
    const watermark = this.since ?? (await this.changesSince());
    const installs = this.installs();
    const first = await this.readChanges({ watermark, trail: await this.sendChunks(installs) });
    await this.copyChanges(first, installs);
    this.copiedAt = this.ports.elapsed();
  }

  /** Hands off the range, copies the remaining changes and opens the receiver. */
  async handOver(): Promise<void> {
    await this.tryToCatchUp();
    const from = this.ports.elapsed();
    const certificate = await this.handOffRange();
    if (certificate === null) return;
    this.position ??= { watermark: await this.changesSince() };
    const opened = (await this.installRestAndOpen(certificate)) || (await this.open(certificate));
    if (!opened) {
      // The receiver's buffer is incomplete. Copy the sender's frozen entries again.
      const installs = this.installs();
      await this.sendChunks(installs);
      await installs.drain();
      if (!(await this.installRestAndOpen(certificate)) && !(await this.open(certificate))) {
        throw new Error(`transfer ${this.transfer} can't open what was handed over`);
      }
    }
    this.pauseMs = this.ports.elapsed() - from;
  }

  /** Drops the sender's frozen entries. */
  async finish(): Promise<void> {
    const reply = await this.ports.shardCommand(this.sender, shardCommand.finish(this.transfer));
    if (reply instanceof Refusal) throw new Error(reply.message);
  }

  /** Aborts at the sender. Fails after the handoff. */
  async abortSender(): Promise<void> {
    await this.abortAt(this.sender);
  }

  /** Aborts at the receiver. The sender must have aborted first. */
  async abortReceiver(): Promise<void> {
    await this.abortAt(this.receiver);
  }

  private async abortAt(group: number): Promise<void> {
    const reply = await this.ports.shardCommand(group, shardCommand.abort(this.transfer));
    if (reply instanceof Refusal) throw new Error(reply.message);
    if (reply.type === "over" && reply.outcome === "completed") {
      throw new Error(`transfer ${this.transfer} is completed, it can't be given up`);
    }
  }

  /**
   * Shortens the pause. Fatal errors are ignored, because the handoff gives the definite answer.
   */
  private async tryToCatchUp(): Promise<void> {
    try {
      this.position ??= { watermark: await this.changesSince() };
      await this.catchUp();
    } catch (error) {
      if (!(error instanceof FatalStepError)) throw error;
    }
  }

  /** The certificate; `null` when the whole transfer is over already. */
  private async handOffRange(): Promise<HandoffCertificate | null> {
    const { sender, transfer } = this;
    const reply = await this.ports.shardCommand(sender, shardCommand.handOver(transfer));
    if (reply instanceof Refusal) throw new Error(reply.message);
    if (reply.type === "handedOver") return reply.certificate;
    if (reply.type === "over" && reply.outcome === "completed") return null;
    if (reply.type === "over" && reply.outcome === "aborted") {
      throw new FatalStepError(`the sender gave transfer ${transfer} up`, true);
    }
    throw new Error(`transfer ${transfer} can't be handed over: ${reply.type}`);
  }

  /** Returns `false` if the receiver's buffer does not match the certificate. */
  private async open(certificate: HandoffCertificate): Promise<boolean> {
    const { receiver, transfer } = this;
    const reply = await this.ports.shardCommand(receiver, shardCommand.open(transfer, certificate));
    if (reply instanceof Refusal) {
      if (reply.code === "REJECTED") return false;
      throw new Error(reply.message);
    }
    if (reply.type === "over" && reply.outcome === "aborted") {
      throw new Error(`transfer ${transfer} was handed over, but its receiver gave it up`);
    }
    return true;
  }

  private async changesSince(): Promise<number> {
    const { status } = await this.read<StatusReply>(this.sender, shardRead.status(), "status");
    const runs = status.type === "copying" || status.type === "handedOver";
    if (!runs || status.transfer !== this.transfer || status.since === undefined) {
      throw new FatalStepError(`the sender is ${status.type}, not in transfer ${this.transfer}`);
    }
    return status.since;
  }

  /** Sends the whole range. The last chunks may still be in flight on return. */
  private async sendChunks(installs: InstallPipeline): Promise<CopyProgress | undefined> {
    let trail: CopyProgress | undefined = progressAfter(0);
    let cursor: number | null = this.start;
    while (cursor !== null) {
      const requested = this.copyWindow.next();
      const read = shardRead.chunk(this.transfer, cursor, requested.bytes, this.isLegacyToNative);
      const chunk: ChunkReply & Reservation = await this.readKeys<ChunkReply>(
        { ...read, trail },
        requested,
      );
      await installs.send(chunk);
      ({ cursor, trail } = chunk);
      // Idempotency keys follow the range.
      this.copied = Math.min(((cursor ?? this.end) - this.start) / (this.end - this.start), 1);
    }
    return trail;
  }

  /**
   * Copies changes in passes until few remain or their number stops shrinking. This ends because
   * every pass but a few setbacks lowers the least number by a fixed share.
   */
  private async catchUp(): Promise<void> {
    let [least, setbacks] = [Number.POSITIVE_INFINITY, 0];
    for (;;) {
      const first = await this.readChanges(this.position);
      if (this.canWait(first)) return first.end(0);
      await this.copyChanges(first, this.installs());
      const { left } = first;
      if (left <= HANDOFF_CHANGES_MAX) return;
      if (left <= LONG_PAUSE_CHANGES && left > least / 2) return;
      if (left > least * SLOW_CATCH_UP_SHARE && ++setbacks > CATCH_UP_SETBACKS_MAX) return;
      least = Math.min(least, left);
    }
  }

  /**
   * Whether the remaining changes are few enough to leave for the final pass. After a delay they
   * are sent anyway, to verify that the receiver is still reachable before keys become unavailable.
   */
  private canWait({ left, entries, count, bytes }: ChangesReply & RequestedChunk): boolean {
    if (this.ports.elapsed() - this.copiedAt > RECEIVER_ALIVE_MS) return false;
    return left === 0 && weightOf(entries.length, count) <= bytes / 4;
  }

  /** Runs one pass, given its first chunk. */
  private async copyChanges(
    first: ChangesReply & Reservation,
    installs: InstallPipeline,
  ): Promise<void> {
    let changes = first;
    for (let ahead = first.left; ; ahead -= Math.max(1, changes.count)) {
      await installs.send(changes);
      if (ahead <= 0 || endsPass(first, changes)) break;
      changes = await this.readChanges(changes);
    }
    await installs.drain();
    this.position = changes;
  }

  /**
   * Sends the last changes and `open` together, so that they can share a log entry and shorten the
   * pause. If they are reordered, `open` is refused and can be repeated.
   */
  private async installRestAndOpen(certificate: HandoffCertificate): Promise<boolean> {
    const installs = this.installs();
    const first = await this.readChanges(this.position);
    let changes = first;
    while (!endsPass(first, changes)) {
      await installs.send(changes);
      changes = await this.readChanges(changes);
    }
    // The opening would overtake changes that need a long upload, or time out waiting for them.
    const sending = installs.send(changes);
    if (changes.entries.length > TRANSFER_INSTALLS_BYTES) await sending;
    const [, opened] = await Promise.all([sending, this.open(certificate)]);
    await installs.drain();
    this.position = changes;
    return opened;
  }

  private readChanges(after: Position | null): Promise<ChangesReply & RequestedChunk> {
    const { transfer, isLegacyToNative: isForKept } = this;
    const requested = this.copyWindow.next(TRANSFER_CHUNK_BYTES);
    const read = shardRead.changes(transfer, after?.watermark ?? 0, requested.bytes, isForKept);
    const trail = after?.trail ?? progressAfter(read.after);
    return this.readKeys<ChangesReply>({ ...read, trail }, requested);
  }

  /** Reads a chunk, which holds its reservation until `install` completes. */
  private async readKeys<R extends ChunkReply | ChangesReply>(
    read: ChunkRead | ChangesRead,
    requested: RequestedChunk,
  ): Promise<R & RequestedChunk> {
    try {
      const reply = await this.read<R>(this.sender, read, read.type);
      requested.recordReply(reply.entries.length, reply.count, reply.trail?.changes, reply.logged);
      return { ...reply, ...requested };
    } catch (error) {
      requested.end(0);
      throw error;
    }
  }

  private installs(): InstallPipeline {
    return new InstallPipeline((keys) => this.install(keys), this.copyWindow);
  }

  private async install({ entries, count, end }: InFlightChunk): Promise<void> {
    let arrived = 0;
    try {
      if (count === 0) return;
      await this.sendCommand(this.receiver, shardCommand.install(this.transfer, entries), [
        "installed",
      ]);
      arrived = entries.length;
    } finally {
      end(arrived);
    }
  }

  /** Sends a command that must take effect; "over" and "rejected" mean that it never will. */
  private async sendCommand(
    group: number,
    command: ShardCommand,
    expected: readonly ShardReply["type"][],
  ): Promise<ShardReply> {
    const reply = await this.ports.shardCommand(group, command);
    if (reply instanceof Refusal) {
      if (reply.code === "REJECTED") throw new FatalStepError(reply.message);
      throw new Error(reply.message);
    }
    if (reply.type === "over" && reply.outcome === "completed") return reply;
    if (!expected.includes(reply.type)) {
      throw new FatalStepError(`${command.type} of transfer ${this.transfer}: ${reply.type}`);
    }
    return reply;
  }

  private async read<R extends ShardReadReply>(
    group: number,
    read: ShardRead,
    type: R["type"],
  ): Promise<R> {
    const reply = await this.ports.shardRead(group, read);
    if (reply instanceof Refusal) {
      if (reply.code === "REJECTED") throw new FatalStepError(reply.message);
      throw new Error(reply.message);
    }
    if (reply.type !== type) throw new Error(`${read.type} was answered with ${reply.type}`);
    return reply as R;
  }
}

/**
 * Whether all changes from before the pass have been read. `left` rarely reaches 0, even for a
 * frozen range, because a sender that returns `trail` counts changes to all of its keys.
 */
function endsPass(first: ChangesReply, { left, watermark }: ChangesReply): boolean {
  return left === 0 || (first.trail !== undefined && watermark >= first.trail.changes);
}

/** The in-flight installs of one pass. Each pass has its own, so failures do not carry over. */
class InstallPipeline {
  private readonly install: (keys: InFlightChunk) => Promise<void>;
  private readonly copyWindow: CopyWindow;
  /** In the order in which they were sent; each resolves to its bytes. */
  private readonly sent: Promise<number>[] = [];
  private bytes = 0;

  constructor(install: (keys: InFlightChunk) => Promise<void>, copyWindow: CopyWindow) {
    this.install = install;
    this.copyWindow = copyWindow;
  }

  /** Starts an install and waits while the window is full. Installs may apply in any order. */
  async send(keys: InFlightChunk): Promise<void> {
    const { sent } = this;
    const weight = weightOf(keys.entries.length, keys.count);
    const installed = this.install(keys).then(() => weight);
    installed.catch(() => undefined); // Reported by `drain` or a later `send`.
    sent.push(installed);
    this.bytes += weight;
    while (sent.length >= TRANSFER_INSTALLS_AT_ONCE || this.bytes >= this.copyWindow.window) {
      this.bytes -= await (sent.shift() as Promise<number>);
    }
  }

  /** Waits for all that was sent. */
  async drain(): Promise<void> {
    await Promise.all(this.sent);
  }
}
