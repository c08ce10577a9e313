/**
 * The results that another node waits for with one ticket. They go there with the ticket's answer; where they are more
 * than a message should take, or the last ones are long in coming, they go ahead in parts, one after the other.
 */
import { ANSWER_BYTES } from "../limits.ts";
import { bytesOf, type Result } from "../machine/machine.ts";
import {
  encodeResults,
  type PackedAnswer,
  type PackedResult,
  packAnswer,
  unpackResult,
} from "../machine/result.ts";
import { isFinal } from "../machine/sessions.ts";
import { type Sender, settleBelow } from "./senders.ts";

/** Gives a node results of its commands. Resolves to the request below which all of the session are settled; rejects unless it has taken them. */
export type SendResults = (to: Sender, results: Uint8Array) => Promise<number>;

/** See the head of this file. */
export class TicketResults {
  /** Is a part on its way? */
  private isSending = false;
  /** Were there any at the last look at open tickets? */
  wereSeen = false;
  private readonly sender: Sender;
  /** By their request numbers. */
  private readonly answers = new Map<number, PackedAnswer>();
  /** Of those that are not on their way. */
  private bytes = 0;
  /** Of the last part. */
  private partBytes = 0;
  /** Has the node not taken a part? */
  private isRefused = false;

  constructor(sender: Sender) {
    this.sender = sender;
  }

  /** Keeps what a request came to. */
  add(request: number, result: Result): void {
    this.answers.set(request, packAnswer(result));
    this.bytes += bytesOf(result);
  }

  /** Are they more than a message should take? */
  get areMany(): boolean {
    return this.bytes > ANSWER_BYTES;
  }

  /** Has the ticket's answer to wait for a part? A small one it brings again: that may be queued behind calls that wait for this answer. */
  get holdsTicket(): boolean {
    return this.isSending && this.bytes + this.partBytes > ANSWER_BYTES;
  }

  /** Sends a part ahead if it can, and calls back once that is over. */
  sendAhead(send: SendResults, then: () => void): void {
    const { answers } = this;
    if (this.isSending || this.isRefused) return;
    this.partBytes = 0;
    const requests: number[] = [];
    for (const [request, answer] of answers) {
      if (this.partBytes >= ANSWER_BYTES) break;
      const result = unpackResult(answer as PackedResult);
      // What is to come again has to be heard of in its order.
      if (!isFinal(result)) continue;
      requests.push(request);
      this.partBytes += bytesOf(result);
    }
    if (requests.length === 0) return;
    this.bytes -= this.partBytes;
    this.isSending = true;
    const sent = (settled: number) => {
      // Entries say only what was so when their commands were made: the shard would keep all results of a burst.
      settleBelow(this.sender, settled);
      for (const request of requests) answers.delete(request);
    };
    // An earlier release, for one: it gets all with the ticket's answer.
    const refused = () => {
      this.isRefused = true;
    };
    void send(this.sender, this.encoded(requests))
      .then(sent, refused)
      .then(() => {
        this.isSending = false;
        then();
      });
  }

  /** Some of them as they cross; without any named, all that are left. */
  encoded(requests: number[] = [...this.answers.keys()]): Uint8Array {
    const { node, incarnation } = this.sender;
    const answers = requests.map((request) => this.answers.get(request) as PackedAnswer);
    return encodeResults([[node, incarnation, requests, answers]]);
  }
}
