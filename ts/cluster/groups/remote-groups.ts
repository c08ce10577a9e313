/** Routing for groups without an open local replica. */

import type { MemberAddress, NativeEngine } from "../../replica/addon/engine.ts";
import type { FleetGroup } from "../placement/group.ts";
import type { FleetState } from "../placement/state.ts";

/** Looks up node addresses in the fleet's state. */
export function addressesOf(fleet: FleetState, nodes: readonly number[]): MemberAddress[] {
  return nodes.map((node) => ({ node, address: fleet.nodes.get(node)?.address ?? "" }));
}

/** Gives the engine the members of remote groups, so that it can forward commands to them. */
export class RemoteGroups {
  private readonly engine: NativeEngine;
  private readonly node: number;
  /** For each group, the target version and confirmation state last sent to the engine. */
  private readonly revisions = new Map<number, number>();

  constructor(engine: NativeEngine, node: number) {
    this.engine = engine;
    this.node = node;
  }

  /** The ids of the remote groups. */
  groups(): Iterable<number> {
    return this.revisions.keys();
  }

  /** Sends a group's members to the engine if they have changed. */
  update(fleet: FleetState, group: FleetGroup, failed: (error: unknown) => void): void {
    const { id, members, leaving, version, confirmed } = group;
    const isConfirmed = version === confirmed;
    const revision = version * 2 + (isConfirmed ? 1 : 0);
    if (this.revisions.get(id) === revision) return;
    this.revisions.set(id, revision);
    const holders = isConfirmed ? members : [...members, ...leaving];
    const others = holders.filter((node) => node !== this.node);
    this.engine.setRemoteMembers(id, addressesOf(fleet, others)).catch((error: unknown) => {
      this.revisions.delete(id);
      failed(error);
    });
  }

  /** Records that the engine dropped the route because it is opening a local replica. */
  becameLocal(id: number): void {
    this.revisions.delete(id);
  }

  /** Removes the route of a deleted group. */
  forget(id: number): void {
    if (this.revisions.delete(id)) this.engine.setRemoteMembers(id, []).catch(() => undefined);
  }
}
