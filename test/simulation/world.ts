/**
 * What is outside of the nodes' processes: their disks, the network between them, the groups, and
 * who watches them. Everything that happens in it is put into a trace, of which a hash is kept.
 */
import { RaftKVError } from "../../ts/errors.ts";
import { FLEET_GROUP, type FleetState } from "../../ts/fleet/state.ts";
import type { EngineOptions, NativeEngine, OnEvents } from "../../ts/native/engine.ts";
import { SimulatedEngine } from "./engine.ts";
import type { Disk, EngineCore } from "./engine-core.ts";
import { made } from "./frames.ts";
import type { Entry, SimulatedGroup } from "./group.ts";
import { SILENT_MS } from "./lines.ts";
import type { Owner, VirtualTime } from "./virtual-time.ts";

/** How unkind the world is at present; probabilities but for the last. */
export interface Chaos {
  /** A message or its answer is lost; half of the lost ones come late. */
  lost: number;
  /** An entry comes a second time. */
  doubled: number;
  /** Entries come to a member late. */
  slow: number;
  /** What a node sent to a group keeps its order, whatever is refused; see `lines.ts`. */
  keepsOrder: boolean;
  /** Entries before a snapshot that members may still be given one by one. */
  logKept: number;
}

/** Who is told of every committed entry, in its order. */
export type Watcher = (group: SimulatedGroup, index: number, entry: Entry) => void;

/** See the head of this file. */
export class World {
  readonly time: VirtualTime;
  readonly groups = new Map<number, SimulatedGroup>();
  readonly addresses = new Map<string, number>();
  readonly chaos: Chaos = { lost: 0, doubled: 0, slow: 0, keepsOrder: true, logKept: 20 };
  readonly watchers: Watcher[] = [];
  /** The last things that happened, for people. */
  readonly recent: string[] = [];
  hash = 0x811c9dc5;
  /** Was any wall clock ever off? */
  wasClockMoved = false;
  /** Is all that happens written to the output? */
  isTold = process.env.RAFT_KV_TRACE !== undefined;
  private readonly disks = new Map<string, Disk>();
  private readonly engines = new Map<number, EngineCore>();
  private readonly tickets = new Map<number, (body: Uint8Array) => void>();
  private nextTicket = 0;
  /** How many there have been. */
  private nodes = 0;

  constructor(time: VirtualTime) {
    this.time = time;
  }

  /** What happened, in a few words and numbers. */
  trace(what: string, ...numbers: readonly number[]): void {
    const line = `${this.time.now.toFixed(2)} ${what} ${numbers.join(" ")}`;
    for (let at = 0; at < line.length; at++) {
      this.hash = Math.imul(this.hash ^ line.charCodeAt(at), 0x01000193);
    }
    if (what === "events") return;
    if (this.isTold) process.stdout.write(`${line}\n`);
    this.recent.push(line);
    if (this.recent.length > 400) this.recent.splice(0, 200);
  }

  ticket(): number {
    return ++this.nextTicket;
  }

  engine(node: number): EngineCore | undefined {
    return this.engines.get(node);
  }

  get running(): readonly EngineCore[] {
    return [...this.engines.values()];
  }

  addressOf(node: number): string {
    for (const [address, known] of this.addresses) if (known === node) return address;
    return "";
  }

  /** Opens an engine for a process; the data directory says which node that is. */
  opener(owner: Owner): (options: EngineOptions, onEvents: OnEvents) => Promise<NativeEngine> {
    return async ({ dataDir }, onEvents) => {
      const known = this.disks.get(dataDir);
      const disk: Disk = known ?? this.newDisk();
      if (dataDir !== ":memory:") this.disks.set(dataDir, disk);
      const engine = new SimulatedEngine(this, disk, owner, onEvents);
      this.engines.set(disk.node, engine);
      return engine;
    };
  }

  private newDisk(): Disk {
    return {
      node: ++this.nodes * 1_000_003,
      incarnation: 0,
      cluster: 0,
      stored: new Map(),
      gone: new Set(),
    };
  }

  /** Would a majority of every group be left without this node? */
  canMiss(node: number): boolean {
    return [...this.groups.values()].every(({ id, voters }) => {
      const left = voters.filter((voter) => {
        const engine = this.engines.get(voter);
        return voter !== node && engine?.isAwake && engine.stores(id);
      });
      return left.length * 2 > voters.length;
    });
  }

  /** Could all groups go on without what a node stores, and those begin that the fleet has planned? */
  canLose(node: number, fleet: FleetState): boolean {
    const needed = (voters: readonly number[]) =>
      voters.filter((voter) => voter !== node).length * 2 <= voters.length;
    const planned = fleet.groups.values().filter(({ created }) => !created);
    if (planned.some(({ members }) => needed(members))) return false;
    return ![...this.groups.values()].some(({ voters }) => needed(voters));
  }

  /** The directory of a process that has ended is gone: whoever opens it next is a new node. */
  loseDisk(dataDir: string): void {
    const disk = this.disks.get(dataDir);
    this.disks.delete(dataDir);
    for (const group of disk?.stored.keys() ?? []) this.left(group, disk?.node ?? 0);
  }

  /** All who had a group in memory alone have ended. */
  forget(id: number): void {
    for (const { stored } of this.disks.values()) stored.delete(id);
    this.left(id, 0);
  }

  /** A node can be reached. */
  started(engine: EngineCore): void {
    const { node, incarnation } = engine.disk;
    this.trace("starts", node, incarnation);
    for (const other of this.engines.values()) {
      if (other === engine) continue;
      this.time.schedule(other.owner, this.time.between(2, 60), () => {
        if (this.engines.get(node) !== engine) return;
        other.peerChanged(node, incarnation > 1 ? "restarted" : "up", incarnation);
        if (incarnation > 1) other.peerChanged(node, "up", incarnation);
      });
      engine.peerChanged(other.node, "up", other.disk.incarnation);
    }
    // It dials all nodes, for all are members of the fleet's group.
    for (const other of this.groups.get(FLEET_GROUP)?.members ?? []) this.missed(engine, other);
    this.time.schedule(engine.owner, this.time.between(1, 20), () => {
      for (const group of this.groups.values()) this.contact(group);
      for (const id of engine.disk.stored.keys()) {
        const group = this.groups.get(id);
        if (group !== undefined && !group.members.includes(node)) engine.dismiss(id);
      }
    });
  }

  /** A node's process has died, or its engine was closed. */
  stopped(engine: EngineCore): void {
    const { node } = engine;
    if (this.engines.get(node) !== engine) return;
    this.trace("stops", node);
    this.engines.delete(node);
    engine.stop();
    for (const group of this.groups.values()) if (group.leader === node) group.depose(false);
    for (const other of this.engines.values()) this.missed(other, node);
  }

  /** A node's process stands still, for so long. */
  halt(engine: EngineCore, duration: number): void {
    const { node, owner } = engine;
    this.trace("stands still", node, duration);
    owner.held = [];
    engine.haltedAt = this.time.now;
    for (const group of this.groups.values()) if (group.leader === node) group.depose(false);
    for (const other of this.engines.values()) this.missed(other, node, SILENT_MS);
    this.time.schedule(undefined, duration, () => {
      if (owner.alive) this.goOn(engine);
    });
  }

  private goOn(engine: EngineCore): void {
    const { node, disk, owner } = engine;
    this.trace("goes on", node);
    engine.awakeSince = this.time.now;
    this.time.goOn(owner);
    for (const other of this.engines.values()) {
      if (other !== engine) other.peerChanged(node, "up", disk.incarnation);
    }
    for (const group of this.groups.values()) {
      engine.tellLeader(group);
      engine.pump(group);
    }
  }

  /** A node finds that another one does not answer, if that is so. */
  private missed(engine: EngineCore, node: number, after = 0): void {
    this.time.schedule(engine.owner, after + this.time.between(1, 150), () => {
      if (!this.engines.get(node)?.isAwake) engine.peerChanged(node, "down", 0);
    });
  }

  /** Makes a group's members that are not there yet. */
  contact(group: SimulatedGroup): void {
    for (const node of group.members) {
      const engine = this.engines.get(node);
      if (engine === undefined || engine.stores(group.id)) continue;
      const delay = this.time.between(1, 30);
      const reach = () => {
        if (!group.members.includes(node)) return;
        // One without a cluster answers nothing about groups.
        if (engine.disk.cluster === 0) this.time.schedule(engine.owner, delay, reach);
        else engine.becomeMember(group);
      };
      this.time.schedule(engine.owner, delay, reach);
    }
  }

  /** Has a node hear that it is no member any more. */
  dismiss(group: SimulatedGroup, node: number): void {
    const engine = this.engines.get(node);
    if (engine === undefined) return;
    this.time.schedule(engine.owner, this.time.between(1, 300), () => {
      if (!group.members.includes(node)) engine.dismiss(group.id);
    });
  }

  /** A node has deleted its replica of a group. */
  left(id: number, node: number): void {
    const group = this.groups.get(id);
    if (group === undefined) return;
    if (node !== 0 && group.leader === node) group.depose(true);
    if ([...this.disks.values()].some(({ stored }) => stored.has(id))) return;
    group.end();
    this.groups.delete(id);
    this.trace("removed", id);
  }

  committed(group: SimulatedGroup, index: number, entry: Entry): void {
    this.trace("commits", group.id, index, entry.body?.length ?? 0);
    for (const watch of this.watchers) watch(group, index, entry);
  }

  /** Has one host call another. */
  call(from: EngineCore, to: number, body: Uint8Array, timeoutMs: number): Promise<Buffer> {
    const { time, chaos } = this;
    return new Promise((resolve, reject) => {
      const fail = (code: "NO_LEADER" | "TIMEOUT", message: string, delay: number) =>
        time.schedule(from.owner, delay, () => {
          const outcome = code === "TIMEOUT" ? "unknown" : "not applied";
          reject(new RaftKVError(code, message, { outcome }));
        });
      fail("TIMEOUT", "no answer", timeoutMs);
      if (time.chance(chaos.lost)) return;
      time.schedule(undefined, time.between(0.2, 3), () => {
        const engine = this.engines.get(to);
        if (engine === undefined) {
          fail("NO_LEADER", "not sent", time.between(0.2, 3));
          return;
        }
        const ticket = this.ticket();
        this.tickets.set(ticket, (answer) => {
          if (time.chance(chaos.lost)) return;
          const copy = Buffer.from(new ArrayBuffer(answer.length));
          copy.set(answer);
          time.schedule(from.owner, time.between(0.2, 3), () => resolve(copy));
        });
        const isMember = from.disk.cluster !== 0 && from.disk.cluster === engine.disk.cluster;
        engine.push(made.call(ticket, from.session, isMember, body));
      });
    });
  }

  answer(ticket: number, body: Uint8Array): void {
    this.tickets.get(ticket)?.(body);
    this.tickets.delete(ticket);
  }
}
