/** The module of the headline's `raft-kv serve` processes, which opens the keyspaces with code. */
import type { RaftKVFunctions } from "raft-kv";
import { nameOf } from "./data.ts";
import { PARTS } from "./parts/all.ts";
import { openCatalog } from "./requests.ts";
import { SCENARIOS } from "./scenarios.ts";

export default async function openKeyspaces({ kv }: { kv: RaftKVFunctions }): Promise<void> {
  await openCatalog(kv);
  for (const { data } of SCENARIOS) {
    const part = data.part && PARTS[data.part];
    if (part?.hasModel) await part.onRaftKv(kv, nameOf(data), data);
  }
}
