/** The module behind channels and the socket.io adapter. */
import type { ValuePerKey } from "../node/core-api.ts";
import { unknownRequest } from "./unknown-request.ts";

/**
 * The number counts the messages of the sender's process. It also distinguishes a batch from an
 * equal predecessor, which a watch would not report.
 */
export type Message = readonly [topic: string, content: Uint8Array, number?: number];

/** The TTL of a sender's key, long enough for its watch to start. */
const LIFETIME_MS = 60_000;

export const messagesModule: ValuePerKey<
  readonly Message[],
  string,
  readonly Message[],
  null,
  null,
  null
> = {
  kind: "messages",
  builtInVersion: 1,
  command(_before, _size, _sender, messages, context) {
    if (!Array.isArray(messages)) {
      throw unknownRequest("command");
    }
    context.endsAt = context.now + LIFETIME_MS;
    return [null, 1, messages, 1];
  },
  query: () => [null, 1],
};
