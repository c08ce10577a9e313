/** The route tables of a node's engine. */
import type {
  DirectoryShard,
  DirectoryState,
  KeyspaceEntry,
} from "../../cluster/directory/state.ts";
import { routedShards } from "../../cluster/groups/availability.ts";
import type { KeyHash } from "../../replica/addon/engine-types.ts";
import type { Core } from "../core/core.ts";

/** Changes routes so that later calls do not overtake those in flight. */
export class EngineRoutes {
  private readonly core: Core;
  /** The engine's routes as text, by keyspace number. */
  private readonly routes = new Map<number, string>();

  constructor(core: Core) {
    this.core = core;
  }

  /** Gives the engine a keyspace's routes, if they have changed. */
  update(entry: KeyspaceEntry): void {
    const { name, number } = entry;
    const shards = routedShards(entry);
    const image = shards.map(({ start, group }) => `${start}:${group}`).join();
    if (shards.length === 0 || this.routes.get(number) === image) return;
    const starts = Uint32Array.from(shards, ({ start }) => start);
    const groups = Uint32Array.from(shards, ({ group }) => group);
    const { client, engine, caller } = this.core;
    const moves = ({ hash, group }: KeyHash) => group !== ownerOf(shards, hash);
    client.routesChanging(number, moves);
    if (caller !== this.core) {
      // Its fast path finds the new shards from now on, although its own routes are still the old.
      caller.client.routesChanging(number, moves);
      caller.feed?.outdated();
    }
    engine.setRoutes(number, name, starts, groups);
    this.routes.set(number, image);
    client.routesChanged();
  }

  /** Removes the routes of all other keyspaces. */
  retain(known: DirectoryState["keyspaces"]): void {
    const { client, engine } = this.core;
    const numbers = new Set([...known.values()].map(({ number }) => number));
    for (const number of [...this.routes.keys()]) {
      if (numbers.has(number)) continue;
      client.routesChanging(number, () => true);
      engine.removeRoutes(number);
      this.routes.delete(number);
      client.routesChanged();
    }
    // Separate from route cleanup, because a command may complete after its routes are gone.
    const { durations } = client.metrics;
    for (const number of durations.keys()) if (!numbers.has(number)) durations.delete(number);
  }
}

/** The group that owns a hash. `shards` must be in range order. */
function ownerOf(shards: readonly DirectoryShard[], hash: number): number | undefined {
  let low = 0;
  let high = shards.length;
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if ((shards[middle] as DirectoryShard).start <= hash) low = middle;
    else high = middle;
  }
  return shards[low]?.group;
}
