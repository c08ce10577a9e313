/** Writes the snapshots of command-log machines when the engine requests them. */

import { messageOf } from "../../base/errors.ts";
import { type Slice, scheduler } from "../../base/flow/scheduler.ts";
import { SNAPSHOT_PIECE_BYTES_MAX } from "../../base/limits.ts";
import { redactedMessage } from "../../base/redaction.ts";
import type { NativeEngine } from "../addon/engine.ts";
import type { SnapshotWriter } from "../machine/machine.ts";
import type { NodeListener } from "./listener.ts";
import type { Replica } from "./replica.ts";

/** The retry delay when the engine's write queue is full. */
const ENGINE_BUSY_MS = 5;

interface Task {
  readonly replica: Replica;
  readonly number: number;
  readonly writer: SnapshotWriter;
}

/** A background task that writes one snapshot at a time, in event-loop slices. */
export class RaftSnapshots {
  /** Groups whose last snapshot the engine could not store, and why. */
  readonly failing = new Map<number, { readonly name: string; readonly message: string }>();
  private readonly engine: NativeEngine;
  private readonly listener: Pick<NodeListener, "snapshotThrew">;
  private readonly tasks: Task[] = [];
  private isPaused = false;

  constructor(engine: NativeEngine, listener: Pick<NodeListener, "snapshotThrew">) {
    this.engine = engine;
    this.listener = listener;
  }

  /** Summarizes the failing snapshots in at most one message. */
  problems(): string[] {
    const [first] = this.failing.values();
    if (first === undefined) return [];
    const { name, message } = first;
    const others = this.failing.size - 1;
    const groups = others === 0 ? `group ${name}` : `group ${name} and ${others} others`;
    return [`no snapshot of ${groups} can be stored: ${message}`];
  }

  /** Starts a snapshot of the replica's present state. */
  begin(replica: Replica, number: number): void {
    this.cancel(replica);
    try {
      this.tasks.push({ replica, number, writer: replica.copy() });
      this.schedule();
    } catch (error) {
      this.threw(replica, number, error);
    }
  }

  /** Cancels a snapshot without notifying the engine, which waits until the group closes. */
  cancel(replica: Replica): void {
    const at = this.tasks.findIndex((task) => task.replica === replica);
    if (at < 0) return;
    this.tasks[at]?.writer.close();
    this.tasks.splice(at, 1);
  }

  /** Cancels a snapshot and reports the failure to the engine. */
  fail(replica: Replica, reason: string): void {
    const task = this.tasks.find((task) => task.replica === replica);
    if (task === undefined) return;
    this.cancel(replica);
    this.engine.failSnapshot(replica.group, task.number, reason);
  }

  close(): void {
    for (const task of this.tasks) task.writer.close();
    this.tasks.length = 0;
  }

  /** The engine repeats the reason in its log and in `status`, so it gets no application data. */
  private threw(replica: Replica, number: number, error: unknown): void {
    const reason = redactedMessage(error);
    this.engine.failSnapshot(replica.group, number, reason);
    if (reason !== messageOf(error)) this.listener.snapshotThrew?.(replica, error);
  }

  private schedule(): void {
    if (!this.isPaused) scheduler.schedule("background", this);
  }

  /** Writes pieces of the oldest snapshot until the slice is over or the engine is busy. */
  resume(slice: Slice): boolean {
    const task = this.tasks[0];
    if (task === undefined) return false;
    try {
      let status = this.step(task);
      while (status === "more" && !slice.isOver()) status = this.step(task);
      this.isPaused = status === "busy";
    } catch (error) {
      this.cancel(task.replica);
      this.threw(task.replica, task.number, error);
    }
    if (!this.isPaused) return this.tasks.length > 0;
    setTimeout(() => {
      this.isPaused = false;
      this.schedule();
    }, ENGINE_BUSY_MS);
    return false;
  }

  private step(task: Task): "more" | "busy" | "done" {
    const { replica, number, writer } = task;
    const piece = writer.next(SNAPSHOT_PIECE_BYTES_MAX);
    if (piece !== null) {
      return this.engine.snapshotPiece(replica.group, number, piece) ? "more" : "busy";
    }
    writer.close();
    this.tasks.shift();
    this.engine.finishSnapshot(replica.group, number);
    return "done";
  }
}
