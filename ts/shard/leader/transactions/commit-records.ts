/** Completes the attempts that have committed on this shard. */
import type { StoredRecord } from "../../format/transactions.ts";
import {
  type AttemptId,
  attemptName,
  type Participant,
} from "../../protocol/transaction-messages.ts";
import type { TransactionPeers } from "../shard-context.ts";

/** The approximate size of a record's participant. */
const PARTICIPANT_BYTES = 32;

interface CommitRecord {
  readonly attempt: AttemptId;
  readonly since: number;
  readonly bytes: number;
  /** The participants that have not acknowledged yet, and whether a resolve is in flight. */
  readonly unresolved: Map<Participant, boolean>;
}

/**
 * Tells each participant to install its intent, until it acknowledges through its log. Only then
 * may the record be forgotten, because recovery treats a missing record as an abort.
 */
export class CommitRecords {
  bytes = 0;
  private readonly peers: TransactionPeers;
  /** Reports that a record can be forgotten. */
  private readonly onResolved: () => void;
  private readonly records = new Map<string, CommitRecord>();
  private resolved: AttemptId[] = [];

  constructor(peers: TransactionPeers, onResolved: () => void) {
    this.peers = peers;
    this.onResolved = onResolved;
  }

  get isEmpty(): boolean {
    return this.records.size + this.resolved.length === 0;
  }

  /** When the oldest unresolved record was added, by `performance.now()`. */
  get oldest(): number | undefined {
    return this.records.values().next().value?.since;
  }

  /** Starts resolving a record, unless it is known. */
  add({ attempt, participants }: StoredRecord): void {
    const name = attemptName(attempt);
    if (this.records.has(name)) return;
    const unresolved = new Map(participants.map((participant) => [participant, false]));
    const bytes = PARTICIPANT_BYTES * (participants.length + 1);
    const record = { attempt, since: performance.now(), bytes, unresolved };
    this.records.set(name, record);
    this.bytes += bytes;
    this.resolve(name, record);
  }

  /** Repeats the resolves that have failed. */
  retry(): void {
    for (const [name, record] of this.records) this.resolve(name, record);
  }

  /** Returns the attempts whose records can be forgotten, once each. */
  takeResolved(): AttemptId[] {
    return this.resolved.splice(0);
  }

  clear(): void {
    this.records.clear();
    this.resolved = [];
    this.bytes = 0;
  }

  private resolve(name: string, record: CommitRecord): void {
    const { attempt, unresolved } = record;
    for (const [participant, isInFlight] of unresolved) {
      if (isInFlight) continue;
      unresolved.set(participant, true);
      const [keyspace, hash, position] = participant;
      const request = { type: "resolve", attempt, hash, position, isCommitted: true } as const;
      void this.peers.sendToOwner(keyspace, hash, request).then((reply) => {
        if (reply.type === "done") unresolved.delete(participant);
        else unresolved.set(participant, false);
        if (unresolved.size === 0 && this.records.get(name) === record) this.complete(name, record);
      });
    }
  }

  private complete(name: string, { attempt, bytes }: CommitRecord): void {
    this.records.delete(name);
    this.bytes -= bytes;
    this.resolved.push(attempt);
    this.onResolved();
  }
}
