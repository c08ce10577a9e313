/** Finds the keyspaces of a part, such as the job queues, for the admin tools. */
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { builtInIdOf } from "../keyspaces/built-in-modules.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";

/** The stored kind of the queue's module. */
export const QUEUE_KIND = "a queue";
/** The same for streams. */
export const STREAMS_KIND = "streams";

/** The kind of a keyspace's built-in module, or `null` if the application supplies the module. */
export function builtInKindOf(
  { name, settings }: KeyspaceEntry,
  keyspaces: LocalKeyspaces,
): string | null {
  const recorded = settings.builtIn?.kind ?? settings.holds;
  if (recorded !== undefined) return recorded;
  // Keyspaces from before 0.3.0 may have no recorded kind.
  const local = keyspaces.get(name);
  return local.predatesRemoval ? null : (builtInIdOf(local.module)?.kind ?? null);
}

/** `keyspaces` returns those of the active node, if there is one. */
export function partSource<Handle>(
  kind: string,
  keyspaces: () => LocalKeyspaces | undefined,
  open: (name: string) => Handle,
): { names(): string[]; open(name: string): Handle } {
  return {
    names() {
      const local = keyspaces();
      if (local?.directory === undefined) return [];
      return [...local.directory.keyspaces.values()]
        .filter((entry) => builtInKindOf(entry, local) === kind)
        .map(({ name }) => name)
        .sort();
    },
    open,
  };
}
