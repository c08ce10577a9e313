/** Letters are plain writes to a store, which the leader's engine applies as puts. */
import { sumOf } from "../../../integration/node/support/metrics.ts";
import { type Caller, chance, EVERYWHERE, type Feature } from "../feature.ts";
import { writeOnce } from "../writes.ts";

const PUT = "have a write applied as a put";
/** Longer than a run and any jump of a clock, so the letter must stay. */
const TTL_MS = 30 * 24 * 3_600_000;

/** No transaction ties the letter to its order. It is only written later. */
async function confirm(caller: Caller): Promise<void> {
  const { letters } = caller.shop;
  const order = caller.placed.at(-1);
  if (order === undefined) return;
  const id = caller.newId("letter");
  const options = chance(0.5) ? { ttl: TTL_MS } : {};
  await letters.setIfAbsent(id, { order, isSent: false });
  await writeOnce(caller, id, () => letters.set(id, { order, isSent: true }, options));
  if (!caller.hasReached(PUT) && sumOf(await caller.metrics(), "engine_writes_total") > 0)
    caller.reach(PUT);
}

export const puts: Feature = {
  stopsForRestore: true,
  actions: { "confirm an order": { pauseMs: 600, run: confirm } },
  milestones: { [PUT]: EVERYWHERE },
  appliedIds: ({ letters }) => letters.keys().filter((id) => letters.get(id)?.isSent),
  always: {
    *"every letter has its order"({ letters, orders }) {
      for (const [id, { order }] of letters) if (!orders.has(order)) yield `${id} for ${order}`;
    },
  },
};
