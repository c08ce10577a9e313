/**
 * The requests that are not settled, looked at by where they go. Nearly all of them are fast, a slot
 * in a ring and bytes in a chunk of the outbox; only those that are asked for get their slow form.
 */
import type { NativeEngine } from "../native/engine.ts";
import { ROUTE_GROUP } from "../native/frames.ts";
import { DEFAULT_CALL } from "./call.ts";
import { type Outbox, recordKey } from "./outbox.ts";
import type { Requests } from "./requests.ts";
import { type SlowRequest, slowRequest } from "./slow-request.ts";

/** Where a request goes, whichever form it has. */
interface Routed {
  /** The route that the caller gave. */
  readonly home: number;
  /** The route that it was sent by. */
  readonly route: number;
  readonly key: Uint8Array;
  readonly lane: string;
  readonly fenced: boolean;
}

function routedOf({ home, route, record, lane, fenced }: SlowRequest): Routed {
  return { home, route, key: recordKey(record), lane, fenced };
}

/** See the head of this file. */
export class UnderWay {
  private readonly engine: Pick<NativeEngine, "hashKey">;
  private readonly requests: Requests<SlowRequest>;
  private readonly outbox: Outbox;
  private sharedBelow = 0;

  constructor(
    engine: Pick<NativeEngine, "hashKey">,
    requests: Requests<SlowRequest>,
    outbox: Outbox,
  ) {
    this.engine = engine;
    this.requests = requests;
    this.outbox = outbox;
  }

  /** The slow form of a request that is not settled; a fast one is turned into it. */
  slow(request: number): SlowRequest | undefined {
    const known = this.requests.slow.get(request);
    if (known !== undefined) return known;
    const chunk = this.outbox.find(request);
    if (chunk === undefined) return undefined;
    const resolve = this.requests.take(request);
    if (resolve === undefined) return undefined;
    const state = slowRequest(request, chunk, resolve, chunk.settingsOf(request), chunk.sentAt);
    this.requests.slow.set(request, state);
    return state;
  }

  /** Gives those with settings of their own their slow form, in which their times count, once these could be over. */
  slowDown(now: number): void {
    for (const chunk of this.outbox.sent) {
      if (chunk.sentAt + chunk.patience > now) continue;
      chunk.patience = Number.POSITIVE_INFINITY;
      for (let request = chunk.first; request <= chunk.last; request++) {
        if (chunk.settingsOf(request) !== DEFAULT_CALL) this.slow(request);
      }
    }
  }

  /** The slow forms of the fast ones that were sent at a moment or before. */
  sentBefore(moment: number): SlowRequest[] {
    const sent: SlowRequest[] = [];
    for (const chunk of this.outbox.sent) {
      if (chunk.sentAt > moment) break;
      for (let request = chunk.first; request <= chunk.last; request++) {
        const state = this.requests.has(request) ? this.slow(request) : undefined;
        if (state !== undefined) sent.push(state);
      }
    }
    return sent;
  }

  /** All of them. */
  all(): SlowRequest[] {
    return this.matching(() => true);
  }

  /** The group that one goes to. */
  destination(state: SlowRequest): number | null {
    return this.groupOf(routedOf(state));
  }

  /** Those that a group may have got: one whose routes have changed may have gone by the old ones. */
  sentTo(group: number): SlowRequest[] {
    return this.matching((state) => state.fenced || this.groupOf(state) === group);
  }

  /** Those of a keyspace's route whose key has a hash that `moves`. */
  moving(route: number, moves: (hash: number) => boolean): SlowRequest[] {
    return this.matching(({ home, key }) => {
      if (home !== route) return false;
      const found = this.engine.hashKey(route, key);
      return found === null || moves(found.hash);
    });
  }

  /** Those on whose key another one is; none, if a request was there when that was asked last. */
  sharingKeys({ request }: SlowRequest): SlowRequest[] {
    if (request < this.sharedBelow) return [];
    this.sharedBelow = this.outbox.current?.first ?? this.requests.next;
    const [known, shared] = [new Set<string>(), new Set<string>()];
    this.matching(({ lane }) => {
      if (known.has(lane)) shared.add(lane);
      known.add(lane);
      return false;
    });
    if (shared.size === 0) return [];
    const sharing = this.matching(({ lane }) => shared.has(lane));
    return sharing.filter(({ waiting }) => !waiting);
  }

  private matching(isMeant: (state: Routed) => boolean): SlowRequest[] {
    for (const chunk of this.outbox.sent) {
      for (let request = chunk.first; request <= chunk.last; request++) {
        if (!this.requests.has(request)) continue;
        const route = chunk.route(request);
        const routed = {
          home: route,
          route,
          key: chunk.key(request),
          lane: chunk.lane(request),
          fenced: false,
        };
        if (isMeant(routed)) this.slow(request);
      }
    }
    return [...this.requests.slow.values()].filter((state) => isMeant(routedOf(state)));
  }

  /** Where a request goes now, as far as the routes know. */
  private groupOf({ route, key }: Routed): number | null {
    if ((route & ROUTE_GROUP) !== 0) return (route & ~ROUTE_GROUP) >>> 0;
    return this.engine.hashKey(route, key)?.group ?? null;
  }
}
