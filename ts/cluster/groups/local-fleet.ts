/** The local view of the fleet's state. */

import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Host } from "../../replica/host/host.ts";
import { KnownState, type StateVersion } from "../../replica/host/known-state.ts";
import { DataMachine } from "../../replica/machine/data-machine.ts";
import { FleetGroups, type GroupChange } from "../placement/group-index.ts";
import { FLEET_GROUP, FLEET_NAME, type FleetState, fleetImage } from "../placement/state.ts";
import { fleetModule } from "../placement/state-machine.ts";
import type { LocalGroups } from "./local-groups.ts";

/** Holds the state of the local fleet replica or, on a node outside the fleet, a peer's copy. */
export class LocalFleet {
  private readonly engine: NativeEngine;
  private readonly host: Host;
  private readonly groups: LocalGroups;
  private readonly identity: { readonly node: number; readonly incarnation: number };
  private readonly known = new KnownState(() => new DataMachine(this.observedModule(), fleetImage));
  /** The modules that the application had bound in this node's previous run. */
  previousModules: readonly string[] = [];
  private readonly empty = fleetModule.init();
  /** The groups at the last call of `follow`. */
  private followed: FleetGroups | undefined;

  constructor(engine: NativeEngine, host: Host, groups: LocalGroups) {
    this.engine = engine;
    this.identity = engine.identity();
    this.host = host;
    this.groups = groups;
  }

  /** The latest known state. */
  get state(): FleetState {
    return this.known.state ?? this.empty;
  }

  /** The version of `state`. */
  get version(): StateVersion {
    return this.known.version;
  }

  /** Attaches the local fleet replica, and calls `open` to open it in the engine. */
  async open(open: () => Promise<number>, applied: () => void): Promise<void> {
    this.followed = undefined;
    const replica = this.host.attach(FLEET_GROUP, FLEET_NAME, this.known.machine);
    this.known.follow(replica);
    replica.onApplied = () => {
      this.notePreviousModules(this.state);
      applied();
    };
    try {
      replica.leaseSlot = await open();
    } catch (error) {
      if (this.host.replica(FLEET_GROUP) === replica) this.host.detach(FLEET_GROUP);
      throw error;
    }
  }

  /** Installs a state fetched from a peer. */
  read(image: Uint8Array): void {
    const before = this.state.nodes;
    this.known.read(image);
    const { nodes } = this.state;
    for (const { id, address } of nodes.values()) {
      if (address !== null) this.engine.setNodeAddress(id, address);
    }
    for (const id of before.keys()) if (!nodes.has(id)) this.engine.forgetNode(id);
    this.groups.reconcile();
  }

  /** Reconciles the local replicas, and returns the group changes since the previous call. */
  follow(): readonly GroupChange[] {
    const { groups } = this.state;
    const changed = groups.changesSince(this.followed ?? FleetGroups.none);
    if (this.followed === undefined) this.groups.reconcile();
    else this.groups.follow(changed);
    this.followed = groups;
    return changed;
  }

  /** Rejoining resets a node's modules, possibly within the batch that replays the previous run. */
  private observedModule(): typeof fleetModule {
    return {
      ...fleetModule,
      command: (state, ...rest) => {
        this.notePreviousModules(state);
        return fleetModule.command(state, ...rest);
      },
    };
  }

  private notePreviousModules({ nodes }: FleetState): void {
    const own = nodes.get(this.identity.node);
    if (own && own.incarnation < this.identity.incarnation) this.previousModules = own.modules;
  }
}
