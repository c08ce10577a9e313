/** The environment of the simulated processes. */
import { RaftKVError } from "../../ts/base/errors.ts";
import { FLEET_GROUP, type FleetState } from "../../ts/cluster/placement/state.ts";
import type { EngineOptions, NativeEngine, OnEvents } from "../../ts/replica/addon/engine.ts";
import { SimulatedEngine } from "./engine.ts";
import type { Disk, EngineCore } from "./engine-core.ts";
import { SILENT_MS } from "./forwarder.ts";
import { eventFrames } from "./frames.ts";
import type { Entry, SimulatedGroup } from "./group.ts";
import type { Owner, VirtualTime } from "./virtual-time.ts";

/** With `delaysCalls`, the share of delayed RPCs and their longest delay. */
const DELAYED_CALLS = 0.15;
const DELAYED_CALL_MS_MAX = 60;

/** The current fault settings. */
export interface Chaos {
  /** Probability of losing a message or its response. Half of the lost messages arrive late. */
  lost: number;
  /** Probability of duplicating an entry. */
  doubled: number;
  /** Probability of delaying replication to a member. */
  slow: number;
  /** Whether some RPCs take longer than several writes do. */
  delaysCalls: boolean;
  /** Whether commands stay in order across rejections; see `forwarder.ts`. */
  keepsOrder: boolean;
  /** Log entries retained before a snapshot. */
  logKept: number;
}

/** What applies a log: a group, or a shard of a shared group. */
export type Machine = Pick<SimulatedGroup, "id" | "descriptor" | "isNative">;

/** A machine's part of a committed entry. It has no body if the entry has no parts. */
export interface Committed {
  readonly term: number;
  readonly body: Uint8Array | null;
}

/** Called for every committed part, in order. */
export type Watcher = (machine: Machine, index: number, committed: Committed) => void;

/** Disks, network and groups. Events go to a trace, whose hash identifies the run. */
export class World {
  readonly time: VirtualTime;
  readonly groups = new Map<number, SimulatedGroup>();
  readonly addresses = new Map<string, number>();
  readonly chaos: Chaos = {
    lost: 0,
    doubled: 0,
    slow: 0,
    delaysCalls: false,
    keepsOrder: true,
    logKept: 20,
  };
  readonly watchers: Watcher[] = [];
  /** The end of the trace, for failure reports. */
  readonly recent: string[] = [];
  hash = 0x811c9dc5;
  /** Whether the workloads' keyspaces have the automatic policy, and so share groups. */
  isSharing = false;
  /** Whether any wall clock was ever skewed. */
  wasClockMoved = false;
  /** Whether to print the trace. */
  printsTrace = process.env.RAFT_KV_TRACE !== undefined;
  private readonly disks = new Map<string, Disk>();
  private readonly engines = new Map<number, EngineCore>();
  private readonly tickets = new Map<number, (body: Uint8Array) => void>();
  private nextTicket = 0;
  /** The number of nodes created so far. */
  private nodes = 0;
  private readonly Engine: typeof SimulatedEngine;

  constructor(time: VirtualTime, Engine = SimulatedEngine) {
    this.time = time;
    this.Engine = Engine;
  }

  /** Appends an event to the trace. */
  trace(what: string, ...numbers: readonly number[]): void {
    const line = `${this.time.now.toFixed(2)} ${what} ${numbers.join(" ")}`;
    for (let at = 0; at < line.length; at++) {
      this.hash = Math.imul(this.hash ^ line.charCodeAt(at), 0x01000193);
    }
    if (what === "events") return;
    if (this.printsTrace) process.stdout.write(`${line}\n`);
    this.recent.push(line);
    if (this.recent.length > 400) this.recent.splice(0, 200);
  }

  ticket(): number {
    return ++this.nextTicket;
  }

  engine(node: number): EngineCore | undefined {
    return this.engines.get(node);
  }

  /** The group with this id, or the shared group that has this shard. */
  groupOf(id: number): SimulatedGroup | undefined {
    return this.groups.get(id) ?? this.groups.values().find(({ shards }) => shards.has(id));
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
      const engine = new this.Engine(this, disk, owner, onEvents);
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

  /** Whether every group has a live majority without this node. */
  canMiss(node: number): boolean {
    return [...this.groups.values()].every(({ id, voters }) => {
      const left = voters.filter((voter) => {
        const engine = this.engines.get(voter);
        return voter !== node && engine?.isAwake && engine.stores(id);
      });
      return left.length * 2 > voters.length;
    });
  }

  /** Whether all existing and planned groups would survive the loss of this node's disk. */
  canLose(node: number, fleet: FleetState): boolean {
    const needed = (voters: readonly number[]) =>
      voters.filter((voter) => voter !== node).length * 2 <= voters.length;
    const planned = fleet.groups.values().filter(({ created }) => !created);
    if (planned.some(({ members }) => needed(members))) return false;
    return ![...this.groups.values()].some(({ voters }) => needed(voters));
  }

  /** Deletes a stopped node's directory. The next process to open it is a new node. */
  loseDisk(dataDir: string): void {
    const disk = this.disks.get(dataDir);
    this.disks.delete(dataDir);
    for (const group of disk?.stored.keys() ?? []) this.left(group, disk?.node ?? 0);
  }

  /** Drops an in-memory group after all its nodes crashed. */
  forget(id: number): void {
    for (const { stored } of this.disks.values()) stored.delete(id);
    this.left(id, 0);
  }

  /** Announces that a node is reachable. */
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
    // The node dials all others, because all are members of the fleet group.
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

  /** Pauses a process for `duration` milliseconds. */
  pause(engine: EngineCore, duration: number): void {
    const { node, owner } = engine;
    this.trace("stands still", node, duration);
    owner.held = [];
    engine.haltedAt = this.time.now;
    for (const group of this.groups.values()) if (group.leader === node) group.depose(false);
    for (const other of this.engines.values()) this.missed(other, node, SILENT_MS);
    this.time.schedule(undefined, duration, () => {
      if (owner.alive) this.resume(engine);
    });
  }

  private resume(engine: EngineCore): void {
    const { node, disk, owner } = engine;
    this.trace("goes on", node);
    engine.awakeSince = this.time.now;
    this.time.resume(owner);
    for (const other of this.engines.values()) {
      if (other !== engine) other.peerChanged(node, "up", disk.incarnation);
    }
    for (const group of this.groups.values()) {
      engine.announceLeader(group);
      engine.pump(group);
    }
  }

  /** Reports a peer as down if it is still unresponsive after a delay. */
  private missed(engine: EngineCore, node: number, after = 0): void {
    this.time.schedule(engine.owner, after + this.time.between(1, 150), () => {
      if (!this.engines.get(node)?.isAwake) engine.peerChanged(node, "down", 0);
    });
  }

  /** Creates a group's missing replicas. */
  contact(group: SimulatedGroup): void {
    for (const node of group.members) {
      const engine = this.engines.get(node);
      if (engine === undefined || engine.stores(group.id)) continue;
      const delay = this.time.between(1, 30);
      const reach = () => {
        if (!group.members.includes(node)) return;
        // A node ignores group messages until it has joined a cluster.
        if (engine.disk.cluster === 0) this.time.schedule(engine.owner, delay, reach);
        else engine.becomeMember(group);
      };
      this.time.schedule(engine.owner, delay, reach);
    }
  }

  /** Notifies a node that it was removed from a group. */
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

  committed(group: SimulatedGroup, index: number, { term, parts }: Entry): void {
    const sizes = parts.flatMap(({ shard, body }) => [shard, body.length]);
    this.trace("commits", group.id, index, ...sizes);
    for (const { shard, body } of parts.length > 0 ? parts : [{ shard: group.id, body: null }]) {
      const descriptor = group.shards.get(shard);
      const machine = descriptor === undefined ? group : { id: shard, descriptor, isNative: true };
      for (const watch of this.watchers) watch(machine, index, { term, body });
    }
  }

  /** Sends an RPC between two JS runtimes. */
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
      const most = chaos.delaysCalls && time.chance(DELAYED_CALLS) ? DELAYED_CALL_MS_MAX : 3;
      time.schedule(undefined, time.between(0.2, most), () => {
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
        engine.push(eventFrames.call(ticket, from.session, isMember, body));
      });
    });
  }

  answer(ticket: number, body: Uint8Array): void {
    this.tickets.get(ticket)?.(body);
    this.tickets.delete(ticket);
  }
}
