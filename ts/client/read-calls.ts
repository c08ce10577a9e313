/**
 * Reads as they cross between hosts: those for one node share a call (`gathering.ts`), and the node that
 * answers does for each what it would do for a read of its own, or says who leads. Once its answers are
 * as much as a message should take, it puts the others off; so it does those that would hold up the rest.
 */
import { Rows } from "../codec/encoder.ts";
import { RaftKVError } from "../errors.ts";
import type { Host } from "../host/host.ts";
import type { Replica } from "../host/replica.ts";
import {
  ANSWER_BYTES,
  ANSWER_BYTES_MAX,
  BURST_MS_MAX,
  READ_BYTES_PER_CALL,
  READS_HELD_UP_MS_MAX,
  READS_PER_CALL_MAX,
} from "../limits.ts";
import { bytesOf, Refusal, type Result } from "../machine/machine.ts";
import { type PackedAnswer, packAnswer, unpackAnswer } from "../machine/result.ts";
import { Slice } from "../machine/slice.ts";
import { Gathering } from "../native/gathering.ts";
import { ENDED, within } from "./within.ts";

/** Type of the calls. */
export const READ_CALL = "read";

/** With so many calls under way to a node, reads gather for so many milliseconds. */
const CALLS_MANY = 256;
const AMONG_MANY_MS = 20;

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

/** What the answer to a call may still take: bytes of results, and time. */
class Room {
  isUsedUp = false;
  private bytes = 0;
  private count = 0;
  private readonly slice = new Slice().renew(BURST_MS_MAX);

  /** A read was answered with so many bytes. */
  take(bytes: number): void {
    this.bytes += bytes;
    this.isUsedUp ||= this.bytes >= ANSWER_BYTES || this.slice.isOverBehind(++this.count);
  }
}

/** The calls between hosts, as far as reads need them. */
export interface NodeCalls {
  call(node: number, message: { readonly type: string }, timeoutMs: number): Promise<unknown>;
  handle(
    type: string,
    handler: (message: { readonly type: string }, caller: { readonly node: number }) => unknown,
  ): void;
}

/** What is asked of another node. */
export interface Question {
  readonly group: number;
  readonly kind: ReadKind;
  readonly request: Uint8Array;
  /** Was it put off? Then it may be a slow one, and shares a call only with its like. */
  isPutOff: boolean;
  /** How many milliseconds it may wait there for its turn (`read-queue.ts`). */
  waitMs: number;
}

interface Waiter {
  readonly timeoutMs: number;
  resolve(answer: ReadAnswer | Overdue): void;
  reject(error: unknown): void;
}

interface Batch {
  readonly node: number;
  /** The group of reads that were put off; `null`: others, of any groups. */
  readonly apart: number | null;
  readonly reads: WireRead[];
  readonly waiting: Waiter[];
  limitMs: number;
  waitMs: number;
  bytes: number;
}

/** Sends reads to other nodes, see the head of this file. */
export class ReadCalls {
  private readonly calls: NodeCalls;
  /** Mostly one for each node. */
  private readonly open: Batch[] = [];
  /** How many calls have no answer yet, by node. */
  private readonly underWay = new Map<number, number>();
  private readonly gathering = new Gathering(
    () => this.sendOpen(false),
    () => this.underWay.size > 0,
  );
  private timer: NodeJS.Timeout | undefined;

  constructor(calls: NodeCalls) {
    this.calls = calls;
  }

  /** Asks a node; rejects as the call does, which may take `limitMs` or more. After `timeoutMs` it is overdue. */
  ask(
    node: number,
    { group, kind, request, isPutOff, waitMs }: Question,
    timeoutMs: number,
    limitMs: number,
  ): Promise<ReadAnswer | Overdue> {
    return new Promise((resolve, reject) => {
      const batch = this.batch(node, isPutOff ? group : null);
      batch.reads.push([group, kind, request]);
      batch.waiting.push({ timeoutMs: Math.ceil(timeoutMs), resolve, reject });
      batch.limitMs = Math.max(batch.limitMs, Math.ceil(limitMs));
      batch.waitMs = Math.max(batch.waitMs, Math.ceil(waitMs));
      batch.bytes += request.length;
      this.gathering.add();
      if (batch.reads.length >= READS_PER_CALL_MAX || batch.bytes >= READ_BYTES_PER_CALL) {
        this.open.splice(this.open.indexOf(batch), 1);
        this.send(batch);
      }
    });
  }

  private batch(node: number, apart: number | null): Batch {
    for (const open of this.open) if (open.node === node && open.apart === apart) return open;
    const batch: Batch = { node, apart, reads: [], waiting: [], limitMs: 0, waitMs: 0, bytes: 0 };
    this.open.push(batch);
    return batch;
  }

  /** A node that is far behind gets few calls: too many would keep all others from its host. */
  private sendOpen(isDue: boolean): void {
    if (isDue) this.timer = undefined;
    for (const batch of this.open.splice(0)) {
      if (isDue || (this.underWay.get(batch.node) ?? 0) < CALLS_MANY) this.send(batch);
      else this.open.push(batch);
    }
    if (this.open.length > 0) this.timer ??= setTimeout(() => this.sendOpen(true), AMONG_MANY_MS);
  }

  private count(node: number, calls: number): void {
    const count = (this.underWay.get(node) ?? 0) + calls;
    if (count === 0) this.underWay.delete(node);
    else this.underWay.set(node, count);
  }

  private send({ node, apart, limitMs, waitMs, reads, waiting }: Batch): void {
    const mayHurry = apart === null;
    const message = { type: READ_CALL, reads: new Rows(reads), mayPutOff: true, mayHurry, waitMs };
    const call = this.calls.call(node, message, limitMs);
    const ended = () => this.count(node, -1);
    this.count(node, 1);
    call.then(ended, ended);
    const answers = call.then((reply) => answersIn(reply, waiting.length));
    // Those that follow one another mostly have the same time, and share its timer.
    let from = 0;
    for (const [at, { timeoutMs }] of waiting.entries()) {
      if (waiting[at + 1]?.timeoutMs === timeoutMs) continue;
      tell(waiting.slice(from, at + 1), answers, from, limitMs > timeoutMs ? timeoutMs : undefined);
      from = at + 1;
    }
  }
}

/** Gives those who wait the answers from a place on, or tells them after so long that these are overdue. */
function tell(
  waiting: readonly Waiter[],
  answers: Promise<ReadAnswer[]>,
  from: number,
  timeoutMs: number | undefined,
): void {
  within(answers, timeoutMs, undefined).then(
    (come) => {
      for (const [at, { resolve }] of waiting.entries()) {
        resolve(
          come === ENDED
            ? { coming: answers.then((all) => all[from + at] as ReadAnswer) }
            : (come[from + at] as ReadAnswer),
        );
      }
    },
    (error: unknown) => {
      for (const { reject } of waiting) reject(error);
    },
  );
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
export async function answerReads(host: Host, message: object): Promise<Rows> {
  const { reads, mayPutOff, mayHurry } = message as Readonly<Record<string, unknown>>;
  if (!Array.isArray(reads) || !reads.every(isRead)) {
    throw new RaftKVError("INVALID_ARGUMENT", "the reads cannot be read");
  }
  // Earlier releases would take it for an answer of a node that does not lead.
  const room = mayPutOff === true ? new Room() : null;
  const answers = reads.map((read) => answerRead(host, read, room));
  if (answers.every(Array.isArray)) return new Rows(answers);
  return new Rows(
    await (room && mayHurry === true ? hurried(answers, room) : Promise.all(answers)),
  );
}

/** Puts off what has no answer soon after the first has one: a group without its majority may take seconds. */
async function hurried(
  coming: readonly (WireAnswer | Promise<WireAnswer>)[],
  room: Room,
): Promise<WireAnswer[]> {
  const answers = coming.map((): WireAnswer => [2]);
  const noted = coming.map(async (answer, at) => {
    answers[at] = await answer;
  });
  await Promise.race(noted);
  await within(Promise.all(noted), READS_HELD_UP_MS_MAX, undefined);
  // Their queries are not to run for nobody.
  room.isUsedUp = true;
  return answers;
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
  room: Room | null,
  isFetched = false,
): WireAnswer | Promise<WireAnswer> {
  const [group, kind, request] = read;
  const replica = host.replica(group);
  if (replica === undefined) return [1, 0];
  if (kind === READ_KIND.leader) return [1, replica.leader];
  const answer = (): WireAnswer | Promise<WireAnswer> => {
    if (room?.isUsedUp) return [2];
    const result = queried(replica, request, isFetched);
    if (result instanceof Promise) {
      const again = () => answerRead(host, read, room, true);
      return result.then(again, again);
    }
    const bytes = bytesOf(result);
    room?.take(bytes);
    return [0, packAnswer(bytes > ANSWER_BYTES_MAX ? tooLong(bytes) : result)];
  };
  if (kind === READ_KIND.stale) return isServing(replica) ? answer() : elsewhere(replica);
  if (replica.canRead()) return answer();
  if (!replica.leading) return elsewhere(replica);
  return replica.readable().then(
    () => {
      // It may have lost the lead, been taken away, or begun to install a snapshot, since it was confirmed.
      if (host.replica(group) !== replica || !replica.leading || !replica.whole) return [1, 0];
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
