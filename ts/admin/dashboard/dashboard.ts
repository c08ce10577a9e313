/** Collects and streams a node's dashboard data. */

import { RaftKVError } from "../../base/errors.ts";
import type { SendPart } from "../http/route.ts";
import { EventLog, type EventReport } from "./event-log.ts";
import { History, type KeyspaceSample } from "./history.ts";
import { type ClusterCounters, RecentRates } from "./rates.ts";
import type { RunStream, StreamSource } from "./routes.ts";
import type { BoundaryChange, HistoryMessage, NodeState, Sample, View } from "./types.ts";

/** Refresh interval of the dashboard. */
const DASHBOARD_INTERVAL_MS = 1_000;

/** The dashboard's access to the active node. */
export interface DashboardNode {
  /** The cluster state. Built only while there are viewers. */
  state(): Promise<NodeState>;
  /** Shard statistics, sampled every second even without viewers. */
  sampled(): KeyspaceSample[];
  /** The changes of nodes and leaders since the previous call. */
  changes(): EventReport[];
  /** This node's counters, and those of the others if `state` has just fetched them. */
  counters(): ClusterCounters;
}

/** Supplies the node and its events. */
export interface DashboardSource {
  /** `undefined` while the node is not active. */
  node(): DashboardNode | undefined;
  /** What the node waits for, if it is joining its cluster. */
  awaited?(): string | undefined;
  /** Subscribes to events, and returns a function that unsubscribes. */
  follow(listener: (event: EventReport) => void): () => void;
}

interface Collection {
  readonly history: History;
  readonly rates: RecentRates;
  readonly happenings: EventLog;
  readonly timer: NodeJS.Timeout;
  readonly unsubscribe: () => void;
  /** The latest view, serialized once for all viewers. */
  message: Promise<string> | undefined;
}

/**
 * Samples local state once a second. Peers are polled for the status only
 * while a viewer is connected. Quiescent groups are never woken.
 */
export class Dashboard implements StreamSource {
  private readonly source: DashboardSource;
  private isEnabled = false;
  private collected: Collection | undefined;
  private readonly waiting = new Set<() => void>();

  constructor(source: DashboardSource) {
    this.source = source;
  }

  /** Makes the node collect whenever it is active, so that the first viewer sees what happened. */
  enable(): void {
    this.isEnabled = true;
    this.start();
  }

  /** Starts collecting, if that is enabled and the node is active. Idempotent. */
  start(): void {
    if (!this.isEnabled || this.collected !== undefined || this.source.node() === undefined) return;
    const happenings = new EventLog();
    const timer = setInterval(() => this.collect(), DASHBOARD_INTERVAL_MS);
    timer.unref();
    this.collected = {
      history: new History(),
      rates: new RecentRates(),
      happenings,
      timer,
      unsubscribe: this.source.follow((event) => happenings.add(event)),
      message: undefined,
    };
    this.collect();
  }

  /** Stops collecting, ends all streams and discards the history. */
  stop(): void {
    if (this.collected === undefined) return;
    clearInterval(this.collected.timer);
    this.collected.unsubscribe();
    this.collected = undefined;
    for (const wake of this.waiting) wake();
  }

  /** Streams the history, then a view every second. @throws `NOT_ACTIVE` */
  open(signal: AbortSignal): RunStream {
    this.enable();
    if (this.collected === undefined)
      throw new RaftKVError("NOT_ACTIVE", this.source.awaited?.() ?? "the node is not active");
    return (send) => this.stream(send, signal);
  }

  private async stream(send: SendPart, signal: AbortSignal): Promise<void> {
    const { collected } = this;
    if (collected === undefined) return;
    const past: HistoryMessage = { samples: collected.history.samples };
    await send(message("past", past));
    const isOpen = () => !signal.aborted && this.collected === collected;
    while (isOpen()) {
      const text = await this.message(collected);
      if (text !== undefined) await send(text);
      // If the stream was stopped during the send, nothing would end this wait.
      if (isOpen()) await this.next(signal);
    }
  }

  private message(collected: Collection): Promise<string> | undefined {
    const sample = collected.history.samples.at(-1);
    const node = this.source.node();
    if (node === undefined || sample === undefined) return undefined;
    collected.message ??= viewMessage(node, collected, sample);
    return collected.message;
  }

  private collect(): void {
    const { collected } = this;
    const node = this.source.node();
    if (collected === undefined || node === undefined) return;
    const { history, rates, happenings } = collected;
    const at = Date.now();
    rates.add(node.counters());
    for (const event of node.changes()) happenings.add(event);
    for (const mark of history.add(at, rates.get(), node.sampled()))
      happenings.add(inferEvent(mark));
    collected.message = undefined;
    for (const wake of this.waiting) wake();
  }

  private next(signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const wake = () => {
        this.waiting.delete(wake);
        signal.removeEventListener("abort", wake);
        resolve();
      };
      if (signal.aborted) return resolve();
      this.waiting.add(wake);
      signal.addEventListener("abort", wake, { once: true });
    });
  }
}

/** Infers an event from a boundary change. The coordinating node has a more detailed one. */
function inferEvent({ at, kind, keyspace, hash }: BoundaryChange): EventReport {
  const shard = `${keyspace}_${hash}`;
  const text = kind === "split" ? `${shard} was split off` : `${shard} was merged`;
  return { at, kind, text, about: `${kind} ${shard}`, concluded: true };
}

async function viewMessage(
  node: DashboardNode,
  { history, happenings }: Collection,
  sample: Sample,
): Promise<string> {
  const { decisions = [], ...state } = await node.state();
  const { marks } = history;
  // Negative numbers keep the decisions apart from the log's events.
  const decided = decisions.map(({ at, text }, index) => ({
    number: -1 - index,
    at: Date.parse(at),
    kind: "policy",
    text,
  }));
  const all =
    decided.length === 0
      ? happenings.all
      : [...decided, ...happenings.all].sort((a, b) => a.at - b.at);
  return message("view", { ...state, at: sample.at, sample, marks, happenings: all });
}

function message(name: string, data: HistoryMessage | View): string {
  return `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`;
}
