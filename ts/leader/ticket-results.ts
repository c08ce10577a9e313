/**
 * The results that another node waits for with one ticket. They go there with the ticket's answer; where they are more
 * than a message should take, most go ahead in parts, one after the other.
 */
import { ANSWER_BYTES } from "../limits.ts";
import { bytesOf, Refusal, type Result } from "../machine/machine.ts";
import {
  encodeResults,
  type PackedAnswer,
  type PackedResult,
  packAnswer,
  unpackResult,
} from "../machine/result.ts";
import type { Sender } from "./senders.ts";

/** Gives a node results of its commands. Rejects unless it has taken them. */
export type SendResults = (node: number, results: Uint8Array) => Promise<unknown>;

/** See the head of this file. */
export class TicketResults {
  /** Is a part on its way? */
  isSending = false;
  private readonly sender: Sender;
  /** By their request numbers. */
  private readonly answers = new Map<number, PackedAnswer>();
  /** Of those that are not on their way. */
  private bytes = 0;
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

  /** Sends a part ahead if it is time to, and calls back once that is over. */
  sendAhead(send: SendResults, then: () => void): void {
    const { answers } = this;
    if (this.bytes <= ANSWER_BYTES || this.isSending || this.isRefused) return;
    const rest = this.bytes - ANSWER_BYTES;
    const requests: number[] = [];
    for (const [request, answer] of answers) {
      if (this.bytes <= rest) break;
      const result = unpackResult(answer as PackedResult);
      // What is to come again has to be heard of in its order.
      if (result instanceof Refusal) continue;
      requests.push(request);
      this.bytes -= bytesOf(result);
    }
    this.isSending = true;
    const sent = () => {
      for (const request of requests) answers.delete(request);
    };
    // An earlier release, for one: it gets all with the ticket's answer.
    const refused = () => {
      this.isRefused = true;
    };
    void send(this.sender.node, this.encoded(requests))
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
