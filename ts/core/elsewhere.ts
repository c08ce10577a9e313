/** Groups without an open replica here: the engine is told their members, and sends commands to these. */
import type { FleetGroup } from "../fleet/group.ts";
import type { FleetState } from "../fleet/state.ts";
import type { MemberAddress, NativeEngine } from "../native/engine.ts";

/** Where some nodes are, as far as the fleet knows. */
export function addressesOf(fleet: FleetState, nodes: readonly number[]): MemberAddress[] {
  return nodes.map((node) => ({ node, address: fleet.nodes.get(node)?.address ?? "" }));
}

/** See the head of this file. */
export class Elsewhere {
  private readonly engine: NativeEngine;
  private readonly node: number;
  /** Which state of each the engine was told. */
  private readonly told = new Map<number, number>();

  constructor(engine: NativeEngine, node: number) {
    this.engine = engine;
    this.node = node;
  }

  /** Their numbers. */
  groups(): Iterable<number> {
    return this.told.keys();
  }

  /** Tells the engine where a group is, unless it knows. */
  tell(fleet: FleetState, group: FleetGroup, failed: (error: unknown) => void): void {
    const { id, members, leaving, version, confirmed } = group;
    const isConfirmed = version === confirmed;
    const told = version * 2 + (isConfirmed ? 1 : 0);
    if (this.told.get(id) === told) return;
    this.told.set(id, told);
    const holders = isConfirmed ? members : [...members, ...leaving];
    const others = holders.filter((node) => node !== this.node);
    this.engine.setMembersElsewhere(id, addressesOf(fleet, others)).catch((error: unknown) => {
      this.told.delete(id);
      failed(error);
    });
  }

  /** The engine has begun to open a replica, and has forgotten what it was told. */
  cameHere(id: number): void {
    this.told.delete(id);
  }

  /** A group is nowhere any more. */
  forget(id: number): void {
    if (this.told.delete(id)) this.engine.setMembersElsewhere(id, []).catch(() => undefined);
  }
}
