/** Every process follows the orders with a watch, which it often resumes from its token. */
import { type Caller, EVERYWHERE, type Feature, hasCode } from "../feature.ts";

declare module "../journal.ts" {
  interface Events {
    /** A watch has begun with `present`, and replaces the earlier one of its process. */
    watchBegun: { watch: string; process: string; at: number };
    /** The order's versions. `before` is `null` for a value that was present. */
    watched: { watch: string; id: string; before: number | null; after: number };
  }
}

const CHANGES_PER_LOOP = 40;

const positions = new WeakMap<Caller, { watch: string; token: string }>();

async function follow(caller: Caller, signal: AbortSignal): Promise<void> {
  const { shop, journal } = caller;
  const from = positions.get(caller);
  const watch = from?.watch ?? caller.newId("watch");
  if (!from) journal.record("watchBegun", { watch, process: caller.name, at: caller.now() });
  const changes = shop.orders.watch({
    signal,
    ...(from ? { from: from.token } : { present: true }),
  });
  let count = 0;
  try {
    for await (const { key, before, after, isPresent } of changes) {
      const versions = { before: before?.steps.length ?? 0, after: after?.steps.length ?? 0 };
      journal.record("watched", {
        watch,
        id: key,
        ...versions,
        ...(isPresent && { before: null }),
      });
      positions.set(caller, { watch, token: changes.token });
      if (from) caller.reach("resume a watch");
      if (++count === CHANGES_PER_LOOP) return;
    }
  } catch (error) {
    if (!hasCode(error, "HISTORY_GONE")) throw error;
    positions.delete(caller);
  }
}

export const watches: Feature = {
  services: { "watch the orders": follow },
  milestones: { "resume a watch": EVERYWHERE },
  always: {
    *"a watch delivers each change once and in order"({ orders }, journal) {
      const versions = new Map<string, number>();
      for (const { watch, id, before, after } of journal.all("watched")) {
        const last = versions.get(`${watch} ${id}`);
        const isNext = before === null ? last === undefined : before === (last ?? 0);
        const isCommitted = after > (before ?? 0) && after <= (orders.get(id)?.steps.length ?? 0);
        if (!isNext || !isCommitted)
          yield `${watch} had ${id} at ${last}, then ${before} to ${after}`;
        versions.set(`${watch} ${id}`, after);
      }
    },
  },
  eventually: {
    *"watches miss nothing"({ orders }, journal) {
      const begun = journal
        .all("watchBegun")
        .filter(({ watch }) => !journal.isBeforeRestore(watch))
        .sort((a, b) => a.at - b.at);
      const changes = Map.groupBy(journal.all("watched"), ({ watch }) => watch);
      for (const watch of new Map(begun.map((it) => [it.process, it.watch])).values()) {
        const seen = new Map(changes.get(watch)?.map(({ id, after }) => [id, after]));
        for (const [id, { steps }] of orders)
          if (seen.get(id) !== steps.length) yield `${watch} has ${id} at ${seen.get(id)}`;
      }
    },
  },
};
