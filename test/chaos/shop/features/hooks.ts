/** An `untilDone` hook reports every version of every order to a receiver that often fails. */
import type { HookOf } from "raft-kv";
import { type Caller, chance, type Feature } from "../feature.ts";
import type { Order, OrderValue } from "../models.ts";

declare module "../journal.ts" {
  interface Events {
    /** A call that was pending during an exact restore may report a change that is now undone. */
    hooked: { id: string; steps: readonly string[]; mayBeUndone?: boolean };
  }
}

const FAILING_SHARE = 0.1;

type Receiver = Pick<Caller, "journal" | "reach" | "isBeforeRestore">;

export function orderHook(current: () => Receiver): HookOf<typeof Order> {
  const report = async (id: string, order: OrderValue | undefined) => {
    await new Promise(setImmediate);
    const { journal, reach, isBeforeRestore } = current();
    if (chance(FAILING_SHARE)) {
      reach("fail in a hook");
      throw new Error("the receiver is down");
    }
    if (order !== undefined)
      journal.record("hooked", { id, steps: order.steps, mayBeUndone: isBeforeRestore(id) });
  };
  return {
    untilDone: true,
    onCommandCommitted: (_before, _size, id, _call, _result, after) => report(id, after),
    onAlarm: (_before, _size, id, _name, after) => report(id, after),
  };
}

export const hooks: Feature = {
  milestones: { "fail in a hook": ["member"] },
  always: {
    *"hooks report only committed changes"({ orders }, journal) {
      for (const { id, steps } of journal.all("hooked").filter((it) => !it.mayBeUndone))
        if (steps.some((step, at) => orders.get(id)?.steps[at] !== step)) yield `${id}: ${steps}`;
    },
  },
  eventually: {
    *"hooks miss nothing"({ orders }, journal) {
      const reported = new Set(journal.ever("hooked").map((it) => `${it.id} ${it.steps.length}`));
      for (const [id, { steps }] of orders)
        for (const [at, step] of steps.entries())
          if (!reported.has(`${id} ${at + 1}`)) yield `${id} was ${step}`;
    },
  },
};
