/**
 * The steps of a range transfer, carried out at sender and receiver:
 * docs/internals/range-transfer.md in code.
 *
 * Every function may be called again after a crash at any point, by this node or another: the
 * shards answer a repeated command with what it had led to. Between the hand-over and the opening
 * nothing is committed to the directory and no timer runs: keys wait.
 */
import type { TransferWorkflow } from "../directory/workflow.ts";
import {
  CATCH_UP_PASSES,
  CHANGES_LEFT_FEW,
  TRANSFER_CHUNK_BYTES,
  TRANSFER_INSTALLS_AT_ONCE,
  TRANSFER_INSTALLS_BYTES,
} from "../limits.ts";
import { Refusal } from "../machine/machine.ts";
import type {
  ChangesReply,
  ChunkReply,
  GivenCertificate,
  ShardCommand,
  ShardRead,
  ShardReadReply,
  ShardReply,
  StatusReply,
} from "../shard/requests.ts";
import { shardCommand, shardRead } from "../shard/requests.ts";
import { type AskedChunk, ChunkSize, type ChunkSizePorts } from "./chunk-size.ts";

/** The two shards of a transfer can't go on with it: it has to be given up. */
export class CannotGoOn extends Error {
  /** The sender has ended the transfer as aborted. */
  readonly senderAborted: boolean;

  constructor(message: string, senderAborted = false) {
    super(message);
    this.senderAborted = senderAborted;
  }
}

/** What a transfer acts through. */
export interface TransferPorts extends ChunkSizePorts {
  shardCommand(group: number, command: ShardCommand): Promise<ShardReply | Refusal>;
  shardRead(group: number, read: ShardRead): Promise<ShardReadReply | Refusal>;
}

/** One transfer, as far as this process knows it. What it knows is a shortcut, never needed. */
export class RangeTransfer {
  private readonly ports: TransferPorts;
  private readonly transfer: number;
  private readonly start: number;
  private readonly end: number;
  private readonly sender: number;
  private readonly receiver: number;
  private readonly isForKept: boolean;
  private size: ChunkSize;
  /** Changes up to here have been installed; `null` when this process did not copy. */
  private watermark: number | null = null;
  /** How long keys waited, once the receiver has opened under this process's eyes. */
  pauseMs: number | null = null;

  constructor(ports: TransferPorts, workflow: TransferWorkflow) {
    const { transfer, start, end, sender, receiver } = workflow;
    if (receiver.group === null) throw new Error(`transfer ${transfer} has no receiver yet`);
    this.ports = ports;
    this.size = new ChunkSize(ports);
    this.transfer = transfer;
    this.start = start;
    this.end = end;
    this.sender = sender.group;
    this.receiver = receiver.group;
    this.isForKept = workflow.isForKept === true;
  }

  /** The receiver expects the range, then the sender notes what changes in it. */
  async begin(): Promise<void> {
    const { transfer, start, end } = this;
    const range = { start, end };
    await this.ask(this.receiver, shardCommand.expect(transfer, range, this.sender), ["done"]);
    await this.ask(this.sender, shardCommand.begin(transfer, range, this.receiver), ["begun"]);
  }

  /** Copies the range in bounded chunks, then what changed meanwhile, until little is left. */
  async copy(): Promise<void> {
    this.watermark = null;
    const since = await this.changesSince();
    await this.copyChunks();
    this.watermark = since;
    await this.catchUp();
  }

  /** Hands over, brings the rest across, opens. */
  async handOver(): Promise<void> {
    await this.catchUpIfCopied();
    const from = this.ports.elapsed();
    const certificate = await this.giveUpRange();
    if (certificate === null) return;
    if (this.watermark === null) this.watermark = await this.changesSince();
    const opened = (await this.installRestAndOpen(certificate)) || (await this.open(certificate));
    if (!opened) {
      // The buffer lacks what was copied before; the sender still has all of it, frozen.
      await this.copyChunks();
      if (!(await this.installRestAndOpen(certificate)) && !(await this.open(certificate))) {
        throw new Error(`transfer ${this.transfer} can't open what was handed over`);
      }
    }
    this.pauseMs = this.ports.elapsed() - from;
  }

  /** The sender drops what it had frozen. */
  async finish(): Promise<void> {
    const reply = await this.ports.shardCommand(this.sender, shardCommand.finish(this.transfer));
    if (reply instanceof Refusal) throw new Error(reply.message);
  }

  /** The sender forgets the transfer; fails when that has handed over. */
  async abortSender(): Promise<void> {
    await this.abortAt(this.sender);
  }

  /** The receiver forgets the transfer; only after the sender did. */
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

  /** Leaves less for the pause. When it can't, the hand-over itself gives the definite answer. */
  private async catchUpIfCopied(): Promise<void> {
    if (this.watermark === null) return;
    try {
      await this.catchUp();
    } catch (error) {
      if (!(error instanceof CannotGoOn)) throw error;
    }
  }

  /** The certificate; `null` when the whole transfer is over already. */
  private async giveUpRange(): Promise<GivenCertificate | null> {
    const { sender, transfer } = this;
    const reply = await this.ports.shardCommand(sender, shardCommand.handOver(transfer));
    if (reply instanceof Refusal) throw new Error(reply.message);
    if (reply.type === "handedOver") return reply.certificate;
    if (reply.type === "over" && reply.outcome === "completed") return null;
    if (reply.type === "over" && reply.outcome === "aborted") {
      throw new CannotGoOn(`the sender gave transfer ${transfer} up`, true);
    }
    throw new Error(`transfer ${transfer} can't be handed over: ${reply.type}`);
  }

  /** Whether the receiver serves the range now; `false` when its buffer is not what was frozen. */
  private async open(certificate: GivenCertificate): Promise<boolean> {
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
      throw new CannotGoOn(`the sender is ${status.type}, not in transfer ${this.transfer}`);
    }
    return status.since;
  }

  private async copyChunks(): Promise<void> {
    const installs = new Installs((entries) => this.install(entries));
    let cursor: number | null = this.start;
    this.size = new ChunkSize(this.ports);
    while (cursor !== null) {
      const asked = this.size.next();
      const read = shardRead.chunk(this.transfer, cursor, asked.bytes, this.isForKept);
      const chunk: ChunkReply = await this.read<ChunkReply>(this.sender, read, "chunk");
      await installs.send({ ...chunk, ...asked });
      cursor = chunk.cursor;
    }
    await installs.arrived();
  }

  /**
   * Each pass brings across what had changed when it began, so that less is left for the next: until that
   * is little, or no longer gets less.
   */
  private async catchUp(): Promise<void> {
    let before = Number.POSITIVE_INFINITY;
    for (let pass = 0; pass < CATCH_UP_PASSES; pass++) {
      const left = await this.bringChanges();
      if (left <= CHANGES_LEFT_FEW || left > before / 2) return;
      before = left;
    }
  }

  /** One such pass; how much was left behind its first chunk. */
  private async bringChanges(): Promise<number> {
    const installs = new Installs((entries) => this.install(entries));
    let changes = await this.readChanges(this.watermark);
    const { left } = changes;
    for (let ahead = left; ; ahead -= Math.max(1, changes.count)) {
      await installs.send(changes);
      if (ahead <= 0 || changes.left === 0) break;
      changes = await this.readChanges(changes.watermark);
    }
    await installs.arrived();
    this.watermark = changes.watermark;
    return left;
  }

  /**
   * Sends the last changes and the opening at once, so that both can share one log entry: keys
   * wait. Should they arrive the other way round the opening is refused, and can be repeated.
   */
  private async installRestAndOpen(certificate: GivenCertificate): Promise<boolean> {
    for (;;) {
      const changes = await this.readChanges(this.watermark);
      const installed = changes.count > 0 ? this.install(changes.entries) : Promise.resolve();
      const isLast = changes.left === 0;
      const [opened] = await Promise.all([isLast && this.open(certificate), installed]);
      this.watermark = changes.watermark;
      if (isLast) return opened;
    }
  }

  private async readChanges(watermark: number | null): Promise<ChangesReply & AskedChunk> {
    const { transfer, isForKept } = this;
    const asked = this.size.next(TRANSFER_CHUNK_BYTES);
    const read = shardRead.changes(transfer, watermark ?? 0, asked.bytes, isForKept);
    return { ...(await this.read<ChangesReply>(this.sender, read, "changes")), ...asked };
  }

  private async install(entries: Uint8Array): Promise<void> {
    const command = shardCommand.install(this.transfer, entries);
    await this.ask(this.receiver, command, ["installed"]);
  }

  /** Sends a command that must take effect; "over" and "rejected" mean that it never will. */
  private async ask(
    group: number,
    command: ShardCommand,
    expected: readonly ShardReply["type"][],
  ): Promise<void> {
    const reply = await this.ports.shardCommand(group, command);
    if (reply instanceof Refusal) {
      if (reply.code === "REJECTED") throw new CannotGoOn(reply.message);
      throw new Error(reply.message);
    }
    if (reply.type === "over" && reply.outcome === "completed") return;
    if (!expected.includes(reply.type)) {
      throw new CannotGoOn(`${command.type} of transfer ${this.transfer}: ${reply.type}`);
    }
  }

  private async read<R extends ShardReadReply>(
    group: number,
    read: ShardRead,
    type: R["type"],
  ): Promise<R> {
    const reply = await this.ports.shardRead(group, read);
    if (reply instanceof Refusal) {
      if (reply.code === "REJECTED") throw new CannotGoOn(reply.message);
      throw new Error(reply.message);
    }
    if (reply.type !== type) throw new Error(`${read.type} was answered with ${reply.type}`);
    return reply as R;
  }
}

/** Keys on their way into the receiver, of one pass: what a failed one has left means nothing to the next. */
class Installs {
  private readonly install: (entries: Uint8Array) => Promise<void>;
  /** In the order in which they were sent; each resolves to its bytes. */
  private readonly sent: Promise<number>[] = [];
  private bytes = 0;

  constructor(install: (entries: Uint8Array) => Promise<void>) {
    this.install = install;
  }

  /** Has the receiver take keys in, beside some that it has yet to answer for: their order means nothing. */
  async send({ entries, count, arrived }: (ChunkReply | ChangesReply) & AskedChunk): Promise<void> {
    if (count === 0) return;
    const { sent } = this;
    const installed = this.install(entries).then(() => {
      arrived();
      return entries.length;
    });
    installed.catch(() => undefined); // `this.arrived` tells of it, or the next one to be sent
    sent.push(installed);
    this.bytes += entries.length;
    while (sent.length >= TRANSFER_INSTALLS_AT_ONCE || this.bytes >= TRANSFER_INSTALLS_BYTES) {
      this.bytes -= await (sent.shift() as Promise<number>);
    }
  }

  /** Waits for all that was sent. */
  async arrived(): Promise<void> {
    await Promise.all(this.sent);
  }
}
