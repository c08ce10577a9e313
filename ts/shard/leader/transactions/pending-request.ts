/** A transaction's request on a shard's leader, and the replies that end it. */
import type { SessionId } from "../../../replica/machine/native-machine.ts";
import type { PackedAnswer } from "../../../replica/machine/result.ts";
import type { Verdict } from "../../format/transactions.ts";
import {
  type AttemptId,
  attemptName,
  type CommitRequest,
  ELSEWHERE,
  type KeyedRequest,
  type TransactionReply,
  UNKNOWN,
} from "../../protocol/transaction-messages.ts";
import type { KeyHold } from "./key-locks.ts";

const KEY_PLAN_BYTES = 512;

/** A request from its arrival to its reply. */
export class PendingRequest {
  readonly request: CommitRequest;
  readonly caller: SessionId;
  /** The name of the reservation that it uses. */
  readonly reservation: string | undefined;
  /** A repeated `reserve` replaces these two. */
  since: number = performance.now();
  reply: (reply: TransactionReply) => void;
  hold: KeyHold | null = null;
  /** Whether its operations have run, and it keeps its keys until it is proposed or refused. */
  isStaged = false;
  /** Whether its section may be in the log. */
  isProposed = false;
  /** Its share of `proposedBytes`. */
  bytes = 0;

  constructor(request: CommitRequest, caller: SessionId, reply: PendingRequest["reply"]) {
    this.request = request;
    this.caller = caller;
    this.reply = reply;
    const reservation = "keys" in request ? request.turn : undefined;
    this.reservation =
      reservation === undefined ? undefined : attemptName(attemptOf(caller, reservation));
  }
}

export function attemptOf({ node, incarnation }: SessionId, request: number): AttemptId {
  return [node, incarnation, request];
}

/** The approximate memory that a request takes while it waits. */
export function sizeOf({ keys }: KeyedRequest): number {
  let bytes = 0;
  for (const [, operations, draft] of keys) {
    bytes += KEY_PLAN_BYTES + (draft?.length ?? 0);
    for (const [, { length }] of operations) bytes += length;
  }
  return bytes;
}

export function tooHeavy(bytesMax: number): TransactionReply {
  const message =
    `the current values of the transaction's keys take more than ${bytesMax} bytes of memory. ` +
    "Split it into smaller transactions, or raise the members' memory option";
  return { type: "rejected", code: "TRANSACTION_TOO_LARGE", message };
}

/** The reply to a decision that did not commit with this entry. */
export function replyTo(verdict: Verdict, failure: TransactionReply): TransactionReply {
  switch (verdict.verdict) {
    case "committed":
      return { type: "done", results: verdict.content as PackedAnswer[] };
    case "refused":
      return failure;
    case "badStamp":
      return { type: "badStamp", current: verdict.current };
    case "notOwner":
      return ELSEWHERE;
    default:
      return UNKNOWN;
  }
}
