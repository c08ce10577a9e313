/** Per-group overrides of node options. */
import type { Durability } from "../../base/durability.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { GroupChange } from "../placement/group-index.ts";

type Engine = Pick<NativeEngine, "setDurabilityOverrides" | "setElectionTimeout">;

/** Passes each group's durability and election timeout overrides to the engine. */
export class GroupOptionOverrides {
  private readonly engine: Engine;
  private readonly durability: Durability;
  /** Disk-backed groups whose durability differs from the node's. */
  private readonly others = new Set<number>();
  private lastUpdate: Promise<void> = Promise.resolve();

  /** `durability` is the node's default. */
  constructor(engine: Engine, durability: Durability) {
    this.engine = engine;
    this.durability = durability;
  }

  /** Applies changes to the fleet's groups. */
  follow(changed: readonly GroupChange[]): void {
    let isChanged = false;
    for (const { before, after } of changed) {
      const id = (after ?? before)?.id;
      if (id === undefined) continue;
      const { durability = this.durability, electionTimeout = 0 } = after ?? {};
      if (electionTimeout !== (before?.electionTimeout ?? 0)) {
        this.engine.setElectionTimeout(id, electionTimeout);
      }
      const isOther = durability !== this.durability && durability !== "memory";
      if (isOther === this.others.has(id)) continue;
      isChanged = true;
      if (isOther) this.others.add(id);
      else this.others.delete(id);
    }
    if (isChanged) this.updateEngine();
  }

  private updateEngine(): void {
    const others = [...this.others];
    // A storage failure is reported separately, and stops the engine.
    this.lastUpdate = this.lastUpdate
      .then(() => this.engine.setDurabilityOverrides(others))
      .catch(() => undefined);
  }
}
