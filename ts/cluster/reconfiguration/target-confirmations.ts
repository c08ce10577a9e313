/** Reports to the fleet that groups have reached their target membership. */

import { scheduler } from "../../base/flow/scheduler.ts";
import type { ReachedTarget } from "../placement/commands.ts";

/** Target memberships confirmed per fleet command. */
export const CONFIRMED_TARGETS_MAX = 256;

interface PendingConfirmation {
  readonly target: ReachedTarget;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Batches the confirmations that arrive while a command is in flight, so that a thousand new groups
 * do not cost a thousand fleet log entries. Callers queue at most one target per group.
 */
export class TargetConfirmations {
  private readonly send: (targets: readonly ReachedTarget[]) => Promise<unknown>;
  private waiting: PendingConfirmation[] = [];
  private sending = false;

  /** `send` resolves once the fleet has applied the confirmations. */
  constructor(send: (targets: readonly ReachedTarget[]) => Promise<unknown>) {
    this.send = send;
  }

  /** Resolves once the fleet has applied the confirmation, and rejects if its batch fails. */
  confirm(target: ReachedTarget): Promise<void> {
    return new Promise((resolve, reject) => {
      this.waiting.push({ target, resolve, reject });
      if (this.sending) return;
      this.sending = true;
      // Include the other confirmations of this event-loop turn.
      scheduler.atTurnEnd(() => void this.sendAll());
    });
  }

  private async sendAll(): Promise<void> {
    while (this.waiting.length > 0) {
      const sent = this.waiting.splice(0, CONFIRMED_TARGETS_MAX);
      try {
        await this.send(sent.map(({ target }) => target));
        for (const { resolve } of sent) resolve();
      } catch (error) {
        for (const { reject } of sent) reject(error);
      }
    }
    this.sending = false;
  }
}
