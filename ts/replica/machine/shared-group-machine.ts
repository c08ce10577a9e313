/** Stands for a shared group among the host's replicas. */

import { Refusal, type Result, type StateCopy } from "./machine.ts";
import { NativeMachine } from "./native-machine.ts";

/** A shared group has a leader and a log, but all state and all calls belong to its shards. */
export class SharedGroupMachine extends NativeMachine {
  readonly changes = 0;
  readonly applied = 0;

  lead(): void {}
  handle(): void {}
  withdraw(): void {}
  flush(): void {}
  giveUp(): void {}
  end(): void {}
  async finish(): Promise<void> {}

  query(): Result {
    return new Refusal("REJECTED", "a shared group has no state: ask one of its shards");
  }

  async checksumAt(): Promise<null> {
    return null;
  }

  copy(): StateCopy {
    throw new Error("a shared group has no state: copy one of its shards");
  }
}
