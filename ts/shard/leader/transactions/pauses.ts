/** Pauses a shard's transactions, so that it can be handed off or backed up between them. */

/** A pause in force on this leader. */
export interface Pause {
  /** Resolves to `true` once the shard has drained, or to `false` if the pause ends first. */
  readonly drained: Promise<boolean>;
  /** False after expiry, release, or any loss or doubt of leadership. */
  isHeld(): boolean;
  release(): void;
}

/**
 * A backup stops only prepares and waits for intents. A handoff stops all new requests, and also
 * waits for commit records.
 */
export type PauseKind = "backup" | "handoff";

interface ActivePause {
  readonly kind: PauseKind;
  readonly settle: (isDrained: boolean) => void;
  readonly timer: NodeJS.Timeout;
}

/** The pauses of one shard. Several may overlap. */
export class Pauses {
  private readonly active = new Set<ActivePause>();

  get isAny(): boolean {
    return this.active.size > 0;
  }

  has(kind: PauseKind): boolean {
    return this.active.size > 0 && [...this.active].some((pause) => pause.kind === kind);
  }

  /** Starts a pause that ends by itself after `milliseconds`. */
  begin(kind: PauseKind, milliseconds: number): Pause {
    const { promise: drained, resolve: settle } = Promise.withResolvers<boolean>();
    const release = () => this.end(pause);
    const pause = { kind, settle, timer: setTimeout(release, milliseconds).unref() };
    this.active.add(pause);
    return { drained, isHeld: () => this.active.has(pause), release };
  }

  /** Settles the pauses for which the shard has drained. */
  check(isDrained: (kind: PauseKind) => boolean): void {
    for (const { kind, settle } of this.active) if (isDrained(kind)) settle(true);
  }

  clear(): void {
    for (const pause of this.active) this.end(pause);
  }

  private end(pause: ActivePause): void {
    this.active.delete(pause);
    clearTimeout(pause.timer);
    pause.settle(false);
  }
}
