/** The module of the headline's `raft-kv serve` processes, which opens the keyspaces with code. */
import type { RaftKVFunctions } from "raft-kv";
import { openStock } from "./raft-kv-shop.ts";

export default async function openKeyspaces({ kv }: { kv: RaftKVFunctions }): Promise<void> {
  await openStock(kv);
}
