/** What the rules ask the planner to do. */

import type { Member, Shard } from "./cluster-load.ts";

/** One change, with the reason that operators see. */
export type Action = { readonly shard: Shard; readonly reason: string } & (
  | { readonly kind: "split" }
  | { readonly kind: "merge"; readonly into: Shard }
  | { readonly kind: "move"; readonly to: Member }
);
