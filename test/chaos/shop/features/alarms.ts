/** An alarm cancels an order that is not paid in time. Paying clears the alarm. */
import { anyOf, type Caller, EVERYWHERE, type Feature } from "../feature.ts";

async function lookUp({ shop, placed, reach }: Caller): Promise<void> {
  if (placed.length === 0) return;
  const order = await shop.orders.at(anyOf(placed)).get();
  if (order?.state === "cancelled") reach("see a cancelled order");
}

export const alarms: Feature = {
  actions: { "look up an order": { pauseMs: 400, run: lookUp } },
  milestones: { "see a cancelled order": EVERYWHERE },
  always: {
    *"an alarm fires once, and only while it is set"({ orders }) {
      for (const [id, { steps, payWithinMs }] of orders) {
        const ends = steps.filter((step) => step === "paid" || step === "cancelled");
        const isUnset = payWithinMs === null && ends.includes("cancelled");
        if (ends.length > 1 || isUnset) yield `${id} was ${steps.join(", ")}`;
      }
    },
  },
  eventually: {
    *"every alarm fires"({ orders }) {
      for (const [id, { state, payWithinMs }] of orders)
        if (state === "open" && payWithinMs !== null) yield id;
    },
  },
};
