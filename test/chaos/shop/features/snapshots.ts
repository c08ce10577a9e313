/** Every process audits the busy shop: all invariants must hold in each of its snapshots. */
import type { Caller, Feature } from "../feature.ts";

async function audit({ journal, audit }: Caller): Promise<void> {
  // An audit also reports earlier problems, which it must not record again.
  const violations = await audit();
  if (journal.all("problem").length > 0) return;
  for (const text of violations) journal.record("problem", { text: `an audit found: ${text}` });
}

export const snapshots: Feature = {
  actions: { "audit a snapshot": { pauseMs: 3_000, run: audit } },
};
