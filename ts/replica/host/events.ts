/** Decodes engine events that need no local replica and dispatches them to the listener. */
import { type EventBuffer, readBytes, readLong, readUtf8 } from "../addon/event-buffer.ts";
import { EVENT_TYPE, PEER_STATE } from "../addon/frames.ts";
import type { ClusterListener, HostListener, PeerState } from "./listener.ts";

const PEER_STATES = new Map<number, PeerState>([
  [PEER_STATE.up, "up"],
  [PEER_STATE.down, "down"],
  [PEER_STATE.restarted, "restarted"],
]);

/** Word offsets in the payload of a `call` event. */
const CALL = { ticket: 0, node: 2, incarnation: 4, kind: 5, body: 6 } as const;
/** The values of its `kind` for a member, and for a client with the first role. */
const CALLER = { member: 1, firstRole: 2 } as const;

/** Dispatches a cluster event whose payload starts at word `payload`. */
export function dispatchClusterEvent(
  listener: Partial<ClusterListener>,
  type: number,
  group: number,
  from: EventBuffer,
  payload: number,
): void {
  const { words } = from;
  switch (type) {
    case EVENT_TYPE.memberWanted:
      listener.memberWanted?.(group, new Uint8Array(readBytes(from, payload)));
      break;
    case EVENT_TYPE.memberRemoved:
      listener.memberRemoved?.(group);
      break;
    case EVENT_TYPE.shardAdded:
      listener.shardAdded?.(
        group,
        words[payload] as number,
        new Uint8Array(readBytes(from, payload + 1)),
      );
      break;
    case EVENT_TYPE.shardRemoved:
      listener.shardRemoved?.(words[payload] as number);
      break;
    case EVENT_TYPE.groupStopped:
      listener.groupStopped?.(group);
      break;
    case EVENT_TYPE.call: {
      const kind = words[payload + CALL.kind] as number;
      listener.called?.({
        ticket: readLong(words, payload + CALL.ticket),
        node: readLong(words, payload + CALL.node),
        incarnation: words[payload + CALL.incarnation] as number,
        isMember: kind === CALLER.member,
        ...(kind >= CALLER.firstRole && { role: kind - CALLER.firstRole }),
        body: readBytes(from, payload + CALL.body),
      });
      break;
    }
    case EVENT_TYPE.peerChanged: {
      const state = PEER_STATES.get(words[payload + 2] as number);
      if (state === undefined) break;
      listener.peerChanged?.(readLong(words, payload), state, words[payload + 3] as number);
      break;
    }
    case EVENT_TYPE.streamRefused:
      listener.streamRefused?.(
        readLong(words, payload),
        words[payload + 2] as number,
        readUtf8(from, payload + 3),
      );
      break;
  }
}

/** Dispatches each request of a `commandsRefused` event. */
export function dispatchRefusals(
  listener: HostListener,
  group: number,
  words: Int32Array,
  payload: number,
): void {
  const reason = words[payload] as number;
  const count = words[payload + 1] as number;
  const requests = payload + 4;
  const outcomes = requests + count * 2;
  for (let at = 0; at < count; at++) {
    const unknown = words[outcomes + at] === 1;
    listener.refused(readLong(words, requests + at * 2), group, reason, unknown);
  }
}
