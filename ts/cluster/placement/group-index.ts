/** The fleet's collection of groups. */
import type { FleetGroup } from "./group.ts";
import { Trie } from "./trie.ts";

/** The width of the hash in the name index. */
const NAME_BITS = 20;

/** A group in two states of the fleet. `undefined` means that it does not exist in that state. */
export interface GroupChange {
  readonly before: FleetGroup | undefined;
  readonly after: FleetGroup | undefined;
}

/**
 * An immutable collection of groups, indexed by id and by unique name. Most commands change one
 * group of many, so versions share structure and a diff visits only the changes.
 */
export class FleetGroups {
  /** The empty collection. */
  static readonly none: FleetGroups = new FleetGroups(Trie.empty(), Trie.empty(), 0);

  readonly size: number;
  private readonly groups: Trie<FleetGroup>;
  private readonly idsByName: Trie<readonly number[]>;

  private constructor(groups: Trie<FleetGroup>, idsByName: Trie<readonly number[]>, size: number) {
    this.groups = groups;
    this.idsByName = idsByName;
    this.size = size;
  }

  /** Looks up a group by name. */
  get(name: string): FleetGroup | undefined {
    for (const id of this.idsByName.get(hashOf(name)) ?? []) {
      const group = this.groups.get(id);
      if (group?.name === name) return group;
    }
    return undefined;
  }

  /** Looks up a group by id. */
  byId(id: number): FleetGroup | undefined {
    return this.groups.get(id);
  }

  /** All groups, in the order of their ids. */
  values(): FleetGroup[] {
    return this.groups.values();
  }

  /** Returns a copy with the group added or replaced. */
  with(group: FleetGroup): FleetGroups {
    const { id, name } = group;
    const groups = this.groups.with(id, group);
    if (this.groups.get(id) !== undefined)
      return new FleetGroups(groups, this.idsByName, this.size);
    const hash = hashOf(name);
    const ids = [...(this.idsByName.get(hash) ?? []), id];
    return new FleetGroups(groups, this.idsByName.with(hash, ids), this.size + 1);
  }

  /** Returns a copy without the named group. */
  without(name: string): FleetGroups {
    const group = this.get(name);
    if (group === undefined) return this;
    const hash = hashOf(name);
    const ids = (this.idsByName.get(hash) ?? []).filter((id) => id !== group.id);
    const idsByName = this.idsByName.with(hash, ids.length === 0 ? undefined : ids);
    return new FleetGroups(this.groups.with(group.id, undefined), idsByName, this.size - 1);
  }

  /** The groups that were added, changed or removed since an earlier version. */
  changesSince(before: FleetGroups): GroupChange[] {
    return this.groups
      .changesSince(before.groups)
      .map(([old, next]) => ({ before: old, after: next }));
  }
}

/** FNV-1a over the name's UTF-16 units. */
function hashOf(name: string): number {
  let hash = 0x811c_9dc5;
  for (let at = 0; at < name.length; at++) {
    hash = Math.imul(hash ^ name.charCodeAt(at), 0x0100_0193);
  }
  return (hash ^ (hash >>> NAME_BITS)) & (2 ** NAME_BITS - 1);
}
