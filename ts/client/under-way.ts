/**
 * The requests that are not settled, looked at by where they go. Nearly all of them are fast, a slot
 * in a ring and bytes in a chunk of the outbox; only those that are asked for get their slow form.
 */
import type { NativeEngine } from "../native/engine.ts";
import type { KeyHash } from "../native/engine-types.ts";
import { ROUTE_GROUP } from "../native/frames.ts";
import { DEFAULT_CALL } from "./call.ts";
import { type Chunk, type Outbox, recordKey } from "./outbox.ts";
import type { Requests } from "./requests.ts";
import { type SlowRequest, slowRequest } from "./slow-request.ts";

/** Will the routes have another group for a key's hash than they have now? */
export type Moves = (place: KeyHash) => boolean;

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

  /** May a fast one have been sent at a moment or before? */
  hasSentBefore(moment: number): boolean {
    const [oldest] = this.outbox.sent;
    return oldest !== undefined && oldest.sentAt <= moment;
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
    return this.matching(
      () => true,
      () => true,
    );
  }

  /** The group that one goes to. */
  destination(state: SlowRequest): number | null {
    return this.groupOf(state.route, recordKey(state.record));
  }

  /** The same when that was first asked here, which costs less. */
  firstDestination(state: SlowRequest): number | null {
    state.group ??= this.destination(state);
    return state.group;
  }

  /** Those that a group may have got: one whose routes have changed may have gone by the old ones. */
  sentTo(group: number): SlowRequest[] {
    return this.matching(
      (state) => state.fenced || this.destination(state) === group,
      (chunk, request) => this.groupOf(chunk.route(request), chunk.key(request)) === group,
    );
  }

  /** Those of a keyspace's route whose key `moves`. */
  moving(route: number, moves: Moves): SlowRequest[] {
    const isMoving = (key: Uint8Array): boolean => {
      const place = this.engine.hashKey(route, key);
      return place === null || moves(place);
    };
    return this.matching(
      ({ home, record }) => home === route && isMoving(recordKey(record)),
      (chunk, request) => chunk.route(request) === route && isMoving(chunk.key(request)),
    );
  }

  /** Those on whose key another one is; none, if a request was there when that was asked last. */
  sharingKeys({ request }: SlowRequest): SlowRequest[] {
    if (request < this.sharedBelow) return [];
    this.sharedBelow = this.outbox.current?.first ?? this.requests.next;
    const [known, shared] = [new Set<string>(), new Set<string>()];
    this.inLanes((lane) => {
      (known.has(lane) ? shared : known).add(lane);
      return false;
    });
    if (shared.size === 0) return [];
    return this.inLanes((lane) => shared.has(lane)).filter(({ waiting }) => !waiting);
  }

  private inLanes(isMeant: (lane: string) => boolean): SlowRequest[] {
    return this.matching(
      ({ lane }) => isMeant(lane),
      (chunk, request) => isMeant(chunk.lane(request)),
    );
  }

  /** Asks once of each whether it is meant, in the form that it has. */
  private matching(
    ofSlow: (state: SlowRequest) => boolean,
    ofFast: (chunk: Chunk, request: number) => boolean,
  ): SlowRequest[] {
    const meant = [...this.requests.slow.values()].filter(ofSlow);
    for (const chunk of this.outbox.sent) {
      for (let request = chunk.first; request <= chunk.last; request++) {
        if (this.requests.has(request) && ofFast(chunk, request))
          meant.push(this.slow(request) as SlowRequest);
      }
    }
    return meant;
  }

  /** Where a request goes now, as far as the routes know. */
  private groupOf(route: number, key: Uint8Array): number | null {
    if ((route & ROUTE_GROUP) !== 0) return (route & ~ROUTE_GROUP) >>> 0;
    return this.engine.hashKey(route, key)?.group ?? null;
  }
}
