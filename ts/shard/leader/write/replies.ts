/** The replies that accompany a proposal, so that the engine can send them after the commit. */
import { CachedKey } from "../../cache/cached-key.ts";
import type { Call, Ticket } from "../../commands/calls.ts";
import type { ControlSection } from "./proposals.ts";

/** The ticket number and the length that precede each reply. */
const REPLY_HEADER_BYTES = 12;

/**
 * Encodes the replies of the remote tickets that an entry completes if all of it is accepted. The
 * host still answers every ticket, and the engine ignores the second reply.
 */
export function encodeReplies(
  parts: readonly (CachedKey | ControlSection)[],
): Uint8Array | undefined {
  const replies: [ticket: number, results: Uint8Array][] = [];
  let length = 0;
  for (const [ticket, calls] of callsByTicket(parts) ?? []) {
    const results = ticket.replyAfter(calls);
    if (results === null) continue;
    replies.push([ticket.number, results]);
    length += REPLY_HEADER_BYTES + results.length;
  }
  if (length === 0) return undefined;
  const list = Buffer.allocUnsafe(length);
  let at = 0;
  for (const [ticket, results] of replies) {
    at = list.writeUInt32LE(results.length, list.writeBigUInt64LE(BigInt(ticket), at));
    list.set(results, at);
    at += results.length;
  }
  return list;
}

/** The forwarded commands on single keys that need nothing more from the host than their reply. */
function callsByTicket(parts: readonly (CachedKey | ControlSection)[]): Map<Ticket, Call[]> | null {
  let byTicket: Map<Ticket, Call[]> | null = null;
  for (const part of parts) {
    // A hook runs before its caller is answered.
    if (!(part instanceof CachedKey) || part.hasHookEvents) continue;
    for (const call of part.batch) {
      const { ticket } = call;
      if (ticket === null || call.hasNoCaller || call.keyEnd === call.keyStart) continue;
      byTicket ??= new Map();
      const calls = byTicket.get(ticket);
      if (calls === undefined) byTicket.set(ticket, [call]);
      else calls.push(call);
    }
  }
  return byTicket;
}
