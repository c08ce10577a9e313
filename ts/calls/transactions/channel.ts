/**
 * Carries transaction requests between nodes in batches. A reply must not wait for the rest of its
 * batch, which may be queued behind the very locks that the reply would release. Replies therefore
 * return on whichever of the caller's RPCs is open, and the caller always keeps one open. It asks
 * about requests that take long, and gives up only on those that the peer is no longer serving.
 */
import { Rows } from "../../base/codec/encoder.ts";
import { RaftKVError } from "../../base/errors.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import { pause } from "../../base/flow/deadline.ts";
import { TRANSACTION_BYTES_MAX } from "../../base/limits.ts";
import {
  BUSY,
  ELSEWHERE,
  type TransactionReply,
  type TransactionRequest,
  UNKNOWN,
} from "../../shard/protocol/transaction-messages.ts";
import type { Caller, NodeRpc, RpcMessage } from "../rpc/node-rpc.ts";
import { timeoutForPayload } from "../rpc/spool.ts";

/** The RPC name. */
const CALL = "transactions";
/** The longest that an RPC stays open without a reply to carry. */
const HOLD_MS = 300;
/** The time after which an RPC's peer counts as unresponsive. */
const CALL_MS = 1_000;
/** The time without news of a request after which the peer is asked about it. */
const INQUIRY_MS = 1_000;
/** The time without news after which its reply counts as lost. */
const REPLY_MS = 3_000;
/** Added to `CALL_MS` and `REPLY_MS` for each unanswered request, since a burst keeps the peer busy. */
const REQUEST_MS = 0.5;
/** Bytes in unanswered RPCs at which larger requests wait, instead of timing out on the way. */
const OPEN_BYTES_MAX: number = 2 * TRANSACTION_BYTES_MAX;
const SMALL_BYTES_MAX: number = 4 * 1024;
/** The delay after an RPC that found a queue full. */
const BUSY_DELAY_MS = 20;
/** Requests of one node that are served concurrently. */
const REQUESTS_PER_CALLER_MAX = 10_000;

type Sent = readonly [id: number, group: number, request: TransactionRequest];
/** `null` answers an inquiry: the request is still being served. */
type Answered = readonly [id: number, reply: TransactionReply | null];

/** Serves one request. Never rejects. */
export type Serve = (group: number, request: unknown, caller: Caller) => Promise<TransactionReply>;

/** Both ends of the transaction RPC. */
export class TransactionChannel {
  private readonly calls: NodeRpc;
  private readonly serve: Serve;
  private readonly onUnresponsive: (node: number, group: number) => void;
  private readonly links = new Map<number, Link>();
  private readonly mailboxes = new Map<string, Mailbox>();
  private lastId = 0;

  constructor(calls: NodeRpc, serve: Serve, onUnresponsive: (node: number, group: number) => void) {
    this.calls = calls;
    this.serve = serve;
    this.onUnresponsive = onUnresponsive;
    calls.handle(CALL, (message, caller) => this.receive(message, caller), {
      fromClients: true,
      fromRoles: true,
    });
  }

  /** Sends a request of about `bytes` to a node. Never rejects. */
  send(
    node: number,
    group: number,
    request: TransactionRequest,
    bytes: number,
  ): Promise<TransactionReply> {
    const open = () =>
      new Link(this.calls, node, this.onUnresponsive, () => this.links.delete(node));
    return this.links.getOrInsertComputed(node, open).send([++this.lastId, group, request], bytes);
  }

  private receive({ requests, inquiries }: RpcMessage, caller: Caller): Promise<Answered[]> {
    if (!Array.isArray(requests) || !requests.every(Array.isArray))
      throw new RaftKVError("INVALID_ARGUMENT", "malformed transaction request");
    const name = `${caller.node}/${caller.incarnation}/${caller.role?.name}`;
    // A late flush reports an idle mailbox again, when it may already have a successor.
    const onIdle = () => this.mailboxes.get(name) === mailbox && this.mailboxes.delete(name);
    const mailbox: Mailbox = this.mailboxes.getOrInsertComputed(name, () => new Mailbox(onIdle));
    for (const [id, group, request] of requests) {
      const reply = mailbox.isFull ? Promise.resolve(BUSY) : this.serve(group, request, caller);
      mailbox.expect(id, reply);
    }
    if (Array.isArray(inquiries)) mailbox.confirm(inquiries);
    return mailbox.open();
  }
}

/** Marks the bulk of a request for fast encoding. */
function withRows(sent: Sent): readonly unknown[] {
  const [id, group, request] = sent;
  if (!("keys" in request)) return sent;
  const { keys, members } = request;
  return [
    id,
    group,
    { ...request, keys: new Rows(keys), ...(members && { members: new Rows(members) }) },
  ];
}

interface Outstanding {
  readonly group: number;
  readonly bytes: number;
  readonly resolve: (reply: TransactionReply) => void;
  /** When the peer last confirmed that it has the request. */
  confirmedAt: number;
}

/** A large request that waits for room. */
type Held = readonly [sent: Sent, outstanding: Outstanding];

/** The calling side: the requests to one node. */
class Link {
  private readonly calls: NodeRpc;
  private readonly node: number;
  private readonly onUnresponsive: (node: number, group: number) => void;
  private readonly onIdle: () => void;
  /** By id. */
  private readonly outstanding = new Map<number, Outstanding>();
  private outstandingBytes = 0;
  private readonly held: Held[] = [];
  private inquiries: number[] = [];
  private inquiredAt = performance.now();
  private openBytes = 0;
  private unsent: Sent[] = [];
  private unsentBytes = 0;
  private openCalls = 0;
  private readonly batcher = new Batcher(
    () => this.flush(),
    () => this.openCalls > 0,
  );

  constructor(
    calls: NodeRpc,
    node: number,
    onUnresponsive: (node: number, group: number) => void,
    onIdle: () => void,
  ) {
    this.calls = calls;
    this.node = node;
    this.onUnresponsive = onUnresponsive;
    this.onIdle = onIdle;
  }

  send(sent: Sent, bytes: number): Promise<TransactionReply> {
    return new Promise((resolve) => {
      const outstanding = { group: sent[1], bytes, resolve, confirmedAt: Infinity };
      const mustWait = bytes > SMALL_BYTES_MAX && (this.held.length > 0 || this.isFull);
      if (mustWait) this.held.push([sent, outstanding]);
      else this.add(sent, outstanding);
    });
  }

  private get isFull(): boolean {
    return this.openBytes + this.unsentBytes >= OPEN_BYTES_MAX;
  }

  private get busyMs(): number {
    return Math.floor(REQUEST_MS * Math.min(this.outstanding.size, REQUESTS_PER_CALLER_MAX));
  }

  /** The peer may be busy with the earlier requests, and they may still be in flight. */
  private get callTimeout(): number {
    const bytes = Math.min(this.outstandingBytes, OPEN_BYTES_MAX);
    return timeoutForPayload(CALL_MS + this.busyMs, bytes);
  }

  private add(sent: Sent, outstanding: Outstanding): void {
    this.outstanding.set(sent[0], outstanding);
    this.outstandingBytes += outstanding.bytes;
    this.unsent.push(sent);
    this.unsentBytes += outstanding.bytes;
    if (this.unsentBytes > TRANSACTION_BYTES_MAX) this.call();
    else this.batcher.add();
  }

  private flush(): void {
    if (this.unsent.length > 0 || (this.openCalls === 0 && this.outstanding.size > 0)) this.call();
  }

  private call(): void {
    const { unsent: requests, unsentBytes, inquiries } = this;
    this.unsent = [];
    this.inquiries = [];
    this.unsentBytes = 0;
    this.openCalls++;
    this.openBytes += unsentBytes;
    const timeout = this.callTimeout;
    this.calls
      .call(
        this.node,
        {
          type: CALL,
          requests: requests.map(withRows),
          ...(inquiries.length > 0 && { inquiries }),
        },
        timeout,
      )
      .then(
        (answers) => this.answered(requests, answers as Answered[]),
        (error: unknown) => this.failed(requests, error, timeout),
      )
      .then(() => {
        this.openBytes -= unsentBytes;
        while (this.held.length > 0 && !this.isFull) this.add(...(this.held.shift() as Held));
        if (--this.openCalls > 0) return;
        if (this.outstanding.size === 0) this.onIdle();
        // The callers that were just answered may have requests to send along.
        else this.batcher.addForTurn();
      });
  }

  private answered(requests: readonly Sent[], answers: readonly Answered[]): void {
    const now = performance.now();
    for (const [id, reply] of answers) if (reply !== null) this.settle(id, reply);
    this.confirm(answers, now);
    this.confirm(requests, now);
    if (now - this.inquiredAt >= HOLD_MS) this.inquire(now);
  }

  private confirm(items: readonly (Sent | Answered)[], now: number): void {
    for (const [id] of items) {
      const outstanding = this.outstanding.get(id);
      if (outstanding !== undefined) outstanding.confirmedAt = now;
    }
  }

  /** Asks about the requests that are late, and gives up on those that stay unconfirmed. */
  private inquire(now: number): void {
    // After a stall of either side, the peer gets the chance to answer first.
    const hasStalled = now - this.inquiredAt > INQUIRY_MS;
    const lostAfterMs = REPLY_MS + this.busyMs;
    this.inquiredAt = now;
    this.inquiries = [];
    for (const [id, { confirmedAt }] of this.outstanding) {
      if (now - confirmedAt >= lostAfterMs && !hasStalled) this.settle(id, UNKNOWN);
      else if (now - confirmedAt >= INQUIRY_MS) this.inquiries.push(id);
    }
  }

  /** A lost reply may have carried the answer to any request that was sent. */
  private failed(
    requests: readonly Sent[],
    error: unknown,
    timeout: number,
  ): Promise<unknown> | undefined {
    const code = error instanceof RaftKVError ? error.code : undefined;
    if (code === "OVERLOADED") {
      for (const [id] of requests) this.settle(id, BUSY);
      return pause(BUSY_DELAY_MS, undefined);
    }
    // An RPC from before a burst had too little time. Later ones decide, and ask about its requests.
    if (code === "TIMEOUT" && this.callTimeout > 2 * timeout) {
      this.confirm(requests, performance.now());
      return undefined;
    }
    for (const { group } of this.outstanding.values()) this.onUnresponsive(this.node, group);
    if (code === "NO_LEADER") for (const [id] of requests) this.settle(id, ELSEWHERE);
    for (const [id] of this.unsent.splice(0)) this.settle(id, ELSEWHERE);
    this.unsentBytes = 0;
    for (const [, { resolve }] of this.held.splice(0)) resolve(ELSEWHERE);
    for (const id of this.outstanding.keys()) this.settle(id, UNKNOWN);
    return undefined;
  }

  private settle(id: number, reply: TransactionReply): void {
    const outstanding = this.outstanding.get(id);
    if (outstanding === undefined) return;
    this.outstanding.delete(id);
    this.outstandingBytes -= outstanding.bytes;
    outstanding.resolve(reply);
  }
}

/** The serving side: the replies for one node, and its open RPCs. */
class Mailbox {
  private readonly onIdle: () => void;
  private ready: Answered[] = [];
  private serving = 0;
  /** The ids whose replies have not been sent. */
  private readonly unanswered = new Set<unknown>();
  /** Oldest first. */
  private readonly openCalls: { answer(answers: Answered[]): void; timer: NodeJS.Timeout }[] = [];
  private discardTimer: NodeJS.Timeout | undefined;
  private readonly batcher = new Batcher(
    () => this.flush(),
    () => this.serving > 0,
  );

  constructor(onIdle: () => void) {
    this.onIdle = onIdle;
  }

  get isFull(): boolean {
    return Math.max(this.serving, this.unanswered.size) >= REQUESTS_PER_CALLER_MAX;
  }

  expect(id: number, reply: Promise<TransactionReply>): void {
    this.serving++;
    this.unanswered.add(id);
    void reply.then((it) => {
      this.serving--;
      this.ready.push([id, it]);
      this.batcher.add();
    });
  }

  /** Answers inquiries about the requests that are still here. */
  confirm(ids: readonly unknown[]): void {
    for (const id of new Set(ids))
      if (this.unanswered.has(id)) this.ready.push([id as number, null]);
  }

  open(): Promise<Answered[]> {
    clearTimeout(this.discardTimer);
    this.discardTimer = undefined;
    return new Promise((answer) => {
      const timer = setTimeout(() => {
        this.answerOldest();
        this.flush();
      }, HOLD_MS).unref();
      this.openCalls.push({ answer, timer });
      if (this.ready.length > 0) this.batcher.addForTurn();
    });
  }

  private flush(): void {
    const { openCalls } = this;
    while (openCalls.length > 0 && (this.ready.length > 0 || this.serving === 0))
      this.answerOldest();
    if (openCalls.length > 0 || this.serving > 0) return;
    if (this.ready.length === 0) this.onIdle();
    // The caller may have vanished.
    else this.discardTimer ??= setTimeout(this.onIdle, REPLY_MS).unref();
  }

  private answerOldest(): void {
    const call = this.openCalls.shift();
    if (call === undefined) return;
    clearTimeout(call.timer);
    let bytes = 0;
    const last = this.ready.findIndex(([, reply]) => {
      bytes += (reply?.type === "done" && reply.bytes) || 0;
      return bytes > TRANSACTION_BYTES_MAX;
    });
    const answers = this.ready.splice(0, last < 0 ? this.ready.length : last + 1);
    for (const [id, reply] of answers) if (reply !== null) this.unanswered.delete(id);
    call.answer(answers);
  }
}
