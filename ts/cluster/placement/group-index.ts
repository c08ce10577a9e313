/** The fleet's collection of groups. */
import { isDeepStrictEqual } from "node:util";
import { type FleetGroup, isSharedGroup, placedIn } from "./group.ts";
import { Trie } from "./trie.ts";

/** The width of the hash in the name index. */
const NAME_BITS = 20;

/** A group in two states of the fleet. `undefined` means that it does not exist in that state. */
export interface GroupChange {
  readonly before: FleetGroup | undefined;
  readonly after: FleetGroup | undefined;
}

/**
 * An immutable collection of groups, indexed by id and by name. Most commands change one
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

  /** Looks up a group by name. While a shard moves, that is its sender until it is removed. */
  get(name: string): FleetGroup | undefined {
    const named = this.named(name);
    return named.find(({ state }) => state === "active") ?? named[0];
  }

  /** The groups with a name, oldest first. Only a shard that changes its group has several. */
  named(name: string): FleetGroup[] {
    const ids = this.idsByName.get(hashOf(name)) ?? [];
    return ids.flatMap((id) => this.groups.get(id) ?? []).filter((it) => it.name === name);
  }

  /** Looks up a group by id. */
  byId(id: number): FleetGroup | undefined {
    return this.groups.get(id);
  }

  /** All records, in the order of their ids. */
  all(): FleetGroup[] {
    return this.groups.values();
  }

  /** What calls are sent to: shards, consensus groups and system groups, but no shared groups. */
  values(): FleetGroup[] {
    return this.all().filter((group) => !isSharedGroup(group));
  }

  /** What has a log, members and a leader of its own: everything but the shards of shared groups. */
  raftGroups(): FleetGroup[] {
    return this.all().filter(({ sharedGroup }) => sharedGroup === undefined);
  }

  /** Returns a copy with the group added or replaced. A shared group's shards follow it. */
  with(group: FleetGroup): FleetGroups {
    let next = this.withRecord(group);
    const before = this.groups.get(group.id);
    if (before === undefined || hasSamePlacement(before, group)) return next;
    for (const { id } of group.shards ?? []) {
      const shard = this.groups.get(id);
      if (shard !== undefined) next = next.withRecord(placedIn(group, shard));
    }
    return next;
  }

  private withRecord(group: FleetGroup): FleetGroups {
    const { id, name } = group;
    const groups = this.groups.with(id, group);
    if (this.groups.get(id) !== undefined)
      return new FleetGroups(groups, this.idsByName, this.size);
    const hash = hashOf(name);
    const ids = [...(this.idsByName.get(hash) ?? []), id];
    return new FleetGroups(groups, this.idsByName.with(hash, ids), this.size + 1);
  }

  /** Returns a copy without a group. */
  without({ id, name }: Pick<FleetGroup, "id" | "name">): FleetGroups {
    if (this.groups.get(id) === undefined) return this;
    const hash = hashOf(name);
    const ids = (this.idsByName.get(hash) ?? []).filter((other) => other !== id);
    const idsByName = this.idsByName.with(hash, ids.length === 0 ? undefined : ids);
    return new FleetGroups(this.groups.with(id, undefined), idsByName, this.size - 1);
  }

  /** The groups that were added, changed or removed since an earlier version. */
  changesSince(before: FleetGroups): GroupChange[] {
    return this.groups
      .changesSince(before.groups)
      .map(([old, next]) => ({ before: old, after: next }));
  }
}

/** Whether a change left nothing for a shared group's shards to copy. */
function hasSamePlacement(before: FleetGroup, after: FleetGroup): boolean {
  return (
    after.shards === undefined || isDeepStrictEqual(placedIn(before, after), placedIn(after, after))
  );
}

/** FNV-1a over the name's UTF-16 units. */
function hashOf(name: string): number {
  let hash = 0x811c_9dc5;
  for (let at = 0; at < name.length; at++) {
    hash = Math.imul(hash ^ name.charCodeAt(at), 0x0100_0193);
  }
  return (hash ^ (hash >>> NAME_BITS)) & (2 ** NAME_BITS - 1);
}
