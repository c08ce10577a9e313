/**
 * Carries transaction requests between nodes in batches. A reply must not wait for the rest of its
 * batch, which may be queued behind the very locks that the reply would release. Replies therefore
 * return on whichever of the caller's RPCs is open, and the caller always keeps one open.
 */
import { RaftKVError } from "../../base/errors.ts";
import { Batcher } from "../../base/flow/batcher.ts";
import { TRANSACTION_BYTES_MAX } from "../../base/limits.ts";
import {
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
/** The time after which a request's reply counts as lost. */
const REPLY_MS = 3_000;
/** Requests of one node that are served concurrently. */
const REQUESTS_PER_CALLER_MAX = 10_000;

type Sent = readonly [id: number, group: number, request: TransactionRequest];
type Answered = readonly [id: number, reply: TransactionReply];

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
    calls.handle(CALL, (message, caller) => this.receive(message, caller), { fromClients: true });
  }

  /** Sends a request of about `bytes` to a node. Resolves within seconds, and never rejects. */
  send(
    node: number,
    group: number,
    request: TransactionRequest,
    bytes: number,
  ): Promise<TransactionReply> {
    let link = this.links.get(node);
    if (link === undefined) {
      link = new Link(this.calls, node, this.onUnresponsive, () => this.links.delete(node));
      this.links.set(node, link);
    }
    return link.send([++this.lastId, group, request], bytes);
  }

  private receive({ requests }: RpcMessage, caller: Caller): Promise<Answered[]> {
    if (!Array.isArray(requests) || !requests.every(Array.isArray))
      throw new RaftKVError("INVALID_ARGUMENT", "malformed transaction request");
    const name = `${caller.node}/${caller.incarnation}`;
    // A late flush reports an idle mailbox again, when it may already have a successor.
    const onIdle = () => this.mailboxes.get(name) === mailbox && this.mailboxes.delete(name);
    const mailbox: Mailbox = this.mailboxes.get(name) ?? new Mailbox(onIdle);
    this.mailboxes.set(name, mailbox);
    for (const [id, group, request] of requests) {
      const reply = mailbox.isFull
        ? Promise.resolve(ELSEWHERE)
        : this.serve(group, request, caller);
      mailbox.expect(id, reply);
    }
    return mailbox.open();
  }
}

interface Outstanding {
  readonly group: number;
  readonly since: number;
  readonly resolve: (reply: TransactionReply) => void;
}

/** The calling side: the requests to one node. */
class Link {
  private readonly calls: NodeRpc;
  private readonly node: number;
  private readonly onUnresponsive: (node: number, group: number) => void;
  private readonly onIdle: () => void;
  /** By id, oldest first. */
  private readonly outstanding = new Map<number, Outstanding>();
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
      this.outstanding.set(sent[0], { group: sent[1], since: performance.now(), resolve });
      this.unsent.push(sent);
      this.unsentBytes += bytes;
      if (this.unsentBytes > TRANSACTION_BYTES_MAX) this.call();
      else this.batcher.add();
    });
  }

  private flush(): void {
    if (this.unsent.length > 0 || (this.openCalls === 0 && this.outstanding.size > 0)) this.call();
  }

  private call(): void {
    const { unsent: requests, unsentBytes } = this;
    this.unsent = [];
    this.unsentBytes = 0;
    this.openCalls++;
    this.calls
      .call(this.node, { type: CALL, requests }, timeoutForPayload(CALL_MS, unsentBytes))
      .then(
        (answers) => this.answered(answers as Answered[]),
        (error: unknown) => this.failed(requests, error),
      )
      .then(() => {
        if (--this.openCalls > 0) return;
        if (this.outstanding.size === 0) this.onIdle();
        // The callers that were just answered may have requests to send along.
        else this.batcher.addForTurn();
      });
  }

  private answered(answers: readonly Answered[]): void {
    for (const [id, reply] of answers) this.settle(id, reply);
    const now = performance.now();
    for (const [id, { since }] of this.outstanding) {
      if (now - since < REPLY_MS) break;
      this.settle(id, UNKNOWN);
    }
  }

  /** A lost reply may have carried the answer to any request that was sent. */
  private failed(requests: readonly Sent[], error: unknown): void {
    const isUndelivered = error instanceof RaftKVError && error.code === "NO_LEADER";
    for (const { group } of this.outstanding.values()) this.onUnresponsive(this.node, group);
    if (isUndelivered) for (const [id] of requests) this.settle(id, ELSEWHERE);
    for (const [id] of this.unsent.splice(0)) this.settle(id, ELSEWHERE);
    for (const id of this.outstanding.keys()) this.settle(id, UNKNOWN);
  }

  private settle(id: number, reply: TransactionReply): void {
    this.outstanding.get(id)?.resolve(reply);
    this.outstanding.delete(id);
  }
}

/** The serving side: the replies for one node, and its open RPCs. */
class Mailbox {
  private readonly onIdle: () => void;
  private ready: Answered[] = [];
  private serving = 0;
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
    return this.serving + this.ready.length >= REQUESTS_PER_CALLER_MAX;
  }

  expect(id: number, reply: Promise<TransactionReply>): void {
    this.serving++;
    void reply.then((it) => {
      this.serving--;
      this.ready.push([id, it]);
      this.batcher.add();
    });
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
      bytes += ("bytes" in reply && reply.bytes) || 0;
      return bytes > TRANSACTION_BYTES_MAX;
    });
    call.answer(this.ready.splice(0, last < 0 ? this.ready.length : last + 1));
  }
}
