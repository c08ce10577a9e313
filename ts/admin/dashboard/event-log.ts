/** The dashboard's event log. */
import type { ClusterEvent } from "./types.ts";

/** Events retained for the dashboard. */
export const DASHBOARD_EVENTS_MAX = 100;
/** Deduplication window for dashboard events. */
export const DASHBOARD_REPEAT_MS = 5_000;
/** A passing state that ends within this time is not listed. */
export const DASHBOARD_PASSING_MS = 1_000;

/** An event before deduplication. */
export interface EventReport {
  readonly at: number;
  readonly kind: string;
  readonly text: string;
  /** The subject. Reports with the same subject and text within a short window are one event. */
  readonly about: string;
  /** The keyspace on whose page it is listed too. */
  readonly keyspace?: string | undefined;
  /** The shared group on whose keyspaces' pages it is listed too. */
  readonly sharedGroup?: string | undefined;
  /** Inferred from a state change. A direct report replaces it. */
  readonly concluded?: boolean;
  /** A state that even a planned change passes through, such as a group without a leader. */
  readonly isPassing?: boolean;
}

/**
 * A bounded, deduplicated list of recent events. Leader changes are reported twice, and splits both
 * by their coordinator and by the boundary change.
 */
export class EventLog {
  private events: (EventReport & { readonly number: number })[] = [];
  private next = 1;

  /** Oldest first. */
  get all(): ClusterEvent[] {
    return this.events.map(({ number, at, kind, text, keyspace, sharedGroup }) => {
      return {
        number,
        at,
        kind,
        text,
        ...(keyspace !== undefined && { keyspace }),
        ...(sharedGroup && { sharedGroup }),
      };
    });
  }

  /** Records an event unless it is a duplicate. */
  add(event: EventReport): void {
    const last = this.events.findLastIndex(({ about }) => about === event.about);
    const known = this.events[last];
    if (known !== undefined && Math.abs(event.at - known.at) < DASHBOARD_REPEAT_MS) {
      if (event.concluded || known.text === event.text) return;
      if (known.isPassing && event.at - known.at < DASHBOARD_PASSING_MS) {
        this.events.splice(last, 1);
      } else if (known.concluded) {
        this.events[last] = { ...event, number: known.number, at: known.at };
        return;
      }
    }
    this.events.push({ ...event, number: this.next++ });
    if (this.events.length <= DASHBOARD_EVENTS_MAX) return;
    // One failure can change hundreds of leaders, which must not push out its cause.
    const leaders = this.events.filter(({ kind }) => kind === "leaderChange");
    const oldest = leaders.length > DASHBOARD_EVENTS_MAX / 2 ? leaders[0] : undefined;
    this.events.splice(oldest === undefined ? 0 : this.events.indexOf(oldest), 1);
  }
}
