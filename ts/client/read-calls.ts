/**
 * Reads as they cross between hosts: those of one tick for one node share a call, and the node that
 * answers does for each what it would do for a read of its own, or says who leads. Once its answers are
 * as much as a message should take, it puts the others off.
 */
import { RaftKVError } from "../errors.ts";
import type { Host } from "../host/host.ts";
import type { Replica } from "../host/replica.ts";
import {
  ANSWER_BYTES,
  ANSWER_BYTES_MAX,
  READ_BYTES_PER_CALL,
  READS_PER_CALL_MAX,
} from "../limits.ts";
import { bytesOf, Refusal, type Result } from "../machine/machine.ts";
import { type PackedAnswer, packAnswer, unpackAnswer } from "../machine/result.ts";
import { ENDED, within } from "./within.ts";

/** Type of the calls. */
export const READ_CALL = "read";

/** What is asked for: an answer that is up to date, any answer, or only who leads. */
export const READ_KIND = { linearizable: 0, stale: 1, leader: 2 } as const;

/** One of `READ_KIND`. */
export type ReadKind = (typeof READ_KIND)[keyof typeof READ_KIND];

/** A result, who leads as far as the node knows that was asked (0: nobody, or not known), or to be asked again at once. */
export type ReadAnswer = { readonly result: Result } | { readonly leader: number } | "put off";

/** The attempt's time is over, and the answer may still come. */
export interface Overdue {
  readonly coming: Promise<ReadAnswer>;
}

/** Group, kind, request. */
type WireRead = readonly [number, ReadKind, Uint8Array];
/** A result, a leader, or put off. */
type WireAnswer = readonly [0, PackedAnswer] | readonly [1, number] | readonly [2];

/** How many bytes of results the answer to a call may still take. */
interface Room {
  left: number;
}

/** The calls between hosts, as far as reads need them. */
export interface NodeCalls {
  call(node: number, message: { readonly type: string }, timeoutMs: number): Promise<unknown>;
  handle(type: string, handler: (message: { readonly type: string }) => unknown): void;
}

interface Batch {
  readonly node: number;
  readonly timeoutMs: number;
  readonly limitMs: number;
  readonly reads: WireRead[];
  readonly waiting: { resolve(answer: ReadAnswer | Overdue): void; reject(error: unknown): void }[];
  bytes: number;
}

/** Sends reads to other nodes, see the head of this file. */
export class ReadCalls {
  private readonly calls: NodeCalls;
  private readonly open = new Map<string, Batch>();
  /** The batch that took the last read: most often the one that takes the next. */
  private last: Batch | undefined;

  constructor(calls: NodeCalls) {
    this.calls = calls;
  }

  /** Asks a node; rejects as the call does, which may take `limitMs`. After `timeoutMs` it is overdue. */
  ask(
    node: number,
    group: number,
    kind: ReadKind,
    request: Uint8Array,
    timeoutMs: number,
    limitMs: number,
  ): Promise<ReadAnswer | Overdue> {
    return new Promise((resolve, reject) => {
      const batch = this.batch(node, Math.ceil(timeoutMs), Math.ceil(limitMs));
      batch.reads.push([group, kind, request]);
      batch.waiting.push({ resolve, reject });
      batch.bytes += request.length;
      if (batch.reads.length >= READS_PER_CALL_MAX || batch.bytes >= READ_BYTES_PER_CALL) {
        this.send(batch);
      }
    });
  }

  private batch(node: number, timeoutMs: number, limitMs: number): Batch {
    const { last } = this;
    if (last?.node === node && last.timeoutMs === timeoutMs && last.limitMs === limitMs)
      return last;
    const name = nameOf(node, timeoutMs, limitMs);
    let batch = this.open.get(name);
    if (batch === undefined) {
      batch = this.begin(node, timeoutMs, limitMs);
      this.open.set(name, batch);
    }
    this.last = batch;
    return batch;
  }

  private begin(node: number, timeoutMs: number, limitMs: number): Batch {
    const batch: Batch = { node, timeoutMs, limitMs, reads: [], waiting: [], bytes: 0 };
    queueMicrotask(() => this.send(batch));
    return batch;
  }

  private send(batch: Batch): void {
    const { node, timeoutMs, limitMs, reads, waiting } = batch;
    const name = nameOf(node, timeoutMs, limitMs);
    if (this.open.get(name) !== batch) return;
    this.open.delete(name);
    if (this.last === batch) this.last = undefined;
    const message = { type: READ_CALL, reads, mayPutOff: true };
    const answers = this.calls
      .call(node, message, limitMs)
      .then((reply) => answersIn(reply, waiting.length));
    within(answers, limitMs > timeoutMs ? timeoutMs : undefined, undefined).then(
      (come) => {
        for (const [at, { resolve }] of waiting.entries()) {
          resolve(
            come === ENDED
              ? { coming: answers.then((all) => all[at] as ReadAnswer) }
              : (come[at] as ReadAnswer),
          );
        }
      },
      (error: unknown) => {
        for (const { reject } of waiting) reject(error);
      },
    );
  }
}

/** What reads at an address need of the calls between hosts. */
export interface AddressCalls {
  callAddress(
    address: string,
    message: { readonly type: string },
    timeoutMs: number,
  ): Promise<{ readonly reply: unknown }>;
}

/** Asks whatever node is at an address for any answer of a group, up to date or not. */
export async function readAt(
  calls: AddressCalls,
  address: string,
  group: number,
  request: Uint8Array,
  timeoutMs: number,
): Promise<ReadAnswer> {
  const message = { type: READ_CALL, reads: [[group, READ_KIND.stale, request]] };
  const { reply } = await calls.callAddress(address, message, timeoutMs);
  return answersIn(reply, 1)[0] as ReadAnswer;
}

function nameOf(node: number, timeoutMs: number, limitMs: number): string {
  return `${node}/${timeoutMs}/${limitMs}`;
}

function answersIn(reply: unknown, count: number): ReadAnswer[] {
  if (!Array.isArray(reply) || reply.length !== count) {
    throw new RaftKVError("INTERNAL", "another node's answer to reads cannot be read");
  }
  return (reply as WireAnswer[]).map((answer) => {
    if (answer[0] === 0) return { result: unpackAnswer(answer[1]) };
    return answer[0] === 2 ? "put off" : { leader: Number(answer[1]) || 0 };
  });
}

/** Answers a call of another node's `ReadCalls`. @throws `INVALID_ARGUMENT` when it is none */
export async function answerReads(host: Host, message: object): Promise<WireAnswer[]> {
  const { reads, mayPutOff } = message as Readonly<Record<string, unknown>>;
  if (!Array.isArray(reads) || !reads.every(isRead)) {
    throw new RaftKVError("INVALID_ARGUMENT", "the reads cannot be read");
  }
  // Earlier releases would take it for an answer of a node that does not lead.
  const room = { left: mayPutOff === true ? ANSWER_BYTES : Number.POSITIVE_INFINITY };
  return Promise.all(reads.map((read) => answerRead(host, read, room)));
}

function isRead(read: unknown): read is WireRead {
  return Array.isArray(read) && Number.isInteger(read[0]) && read[2] instanceof Uint8Array;
}

/**
 * What a replica answers. A promise: the key is fetched from the disk while others go on; then the read begins anew,
 * for this node may not be the one to answer it any more.
 */
export function queried(
  { machine }: Replica,
  request: Uint8Array,
  isFetched: boolean,
): Result | Promise<void> {
  return isFetched || machine.queryAtHand === undefined
    ? machine.query(request)
    : machine.queryAtHand(request);
}

function answerRead(
  host: Host,
  read: WireRead,
  room: Room,
  isFetched = false,
): WireAnswer | Promise<WireAnswer> {
  const [group, kind, request] = read;
  const replica = host.replica(group);
  if (replica === undefined) return [1, 0];
  if (kind === READ_KIND.leader) return [1, replica.leader];
  const answer = (): WireAnswer | Promise<WireAnswer> => {
    if (room.left <= 0) return [2];
    const result = queried(replica, request, isFetched);
    if (result instanceof Promise) {
      const again = () => answerRead(host, read, room, true);
      return result.then(again, again);
    }
    const bytes = bytesOf(result);
    room.left -= bytes;
    return [0, packAnswer(bytes > ANSWER_BYTES_MAX ? tooLong(bytes) : result)];
  };
  if (kind === READ_KIND.stale) return isServing(replica) ? answer() : elsewhere(replica);
  if (replica.canRead()) return answer();
  if (!replica.leading) return elsewhere(replica);
  return replica.readable().then(
    () => {
      // It may have been taken away, or begun to install a snapshot, since it was confirmed.
      if (host.replica(group) !== replica || !replica.whole) return [1, 0];
      return answer();
    },
    () => elsewhere(replica),
  );
}

function tooLong(bytes: number): Refusal {
  const most = `at most ${ANSWER_BYTES_MAX} reach another node: have the query return a part`;
  return new Refusal("QUERY_FAILED", `the answer takes ${bytes} bytes, and ${most}`);
}

/** Has the replica a state that is worth to be told, even if it is behind? */
export function isServing(replica: Replica): boolean {
  return replica.whole && (replica.canRead() || replica.reached > 0);
}

/** A leader that nobody confirmed is no answer to who leads. */
function elsewhere(replica: Replica): WireAnswer {
  return [1, replica.leading ? 0 : replica.leader];
}
