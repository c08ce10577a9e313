/** Real engines in one process, connected over loopback, each with a runtime, RPC and client. */

import { Reads } from "../../../ts/calls/read/reads.ts";
import { NodeRpc } from "../../../ts/calls/rpc/node-rpc.ts";
import { CommandSender } from "../../../ts/calls/write/commands.ts";
import {
  type MemberAddress,
  type NativeEngine,
  openEngine,
} from "../../../ts/replica/addon/engine.ts";
import { Host, type HostCall, type HostListener } from "../../../ts/replica/host/host.ts";
import type { Replica } from "../../../ts/replica/host/replica.ts";
import type { Result, StateMachine } from "../../../ts/replica/machine/machine.ts";
import { OPTIONS } from "../replica/addon/support.ts";

const CLUSTER = 4711;

/** Members of a group, as every node of a test knows them. */
export type Members = Map<number, EngineNode[]>;

/** One node. */
export class EngineNode implements HostListener {
  readonly engine: NativeEngine;
  readonly id: number;
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly reads: Reads;
  readonly client: CommandSender;
  address = "";
  /** The number of replies to each request. */
  readonly answers = new Map<number, number>();
  /** State machine factories for the groups that this node may be added to. */
  readonly builders = new Map<number, () => StateMachine>();
  readonly failures: unknown[] = [];
  private readonly waiting = new Set<() => void>();
  private held: [Uint8Array, boolean][] | undefined;

  private constructor(engine: NativeEngine, members: Members) {
    this.engine = engine;
    const identity = engine.identity();
    this.id = identity.node;
    this.host = new Host(engine, identity, this);
    this.calls = new NodeRpc(engine);
    this.reads = new Reads(this.host, this.calls, {
      node: this.id,
      members: (group) => (members.get(group) ?? []).map(({ id }) => id),
      storageError: () => undefined,
      missed: () => undefined,
      checkOpen: () => undefined,
    });
    this.client = new CommandSender(engine, {
      target: (route) => ({ group: String(route) }),
      storageError: () => undefined,
      missed: () => undefined,
      absence: () => undefined,
      withdraw: () => undefined,
    });
  }

  static async open(members: Members): Promise<EngineNode> {
    let node: EngineNode | undefined;
    const receive = (bytes: Uint8Array, more: boolean) => node?.receive(bytes, more);
    const engine = await openEngine({ ...OPTIONS, clusterName: "engines" }, receive);
    node = new EngineNode(engine, members);
    node.address = await engine.listen({ listen: "127.0.0.1:0" });
    await engine.setCluster(CLUSTER);
    return node;
  }

  get member(): MemberAddress {
    return { node: this.id, address: this.address };
  }

  async close(): Promise<void> {
    await this.engine.close();
    this.host.close();
  }

  /** Holds back engine events, as a busy event loop would. */
  holdEvents(): void {
    this.held ??= [];
  }

  /** Delivers the held events. */
  releaseEvents(): void {
    const held = this.held ?? [];
    this.held = undefined;
    for (const [bytes, more] of held) this.host.receive(bytes, more);
  }

  private receive(bytes: Uint8Array, more: boolean): void {
    if (this.held === undefined) this.host.receive(bytes, more);
    else this.held.push([bytes, more]);
  }

  /** Creates a group with this node as its only member. */
  async create(group: number): Promise<Replica> {
    const replica = this.host.attach(group, `group-${group}`, this.machine(group));
    const descriptor = new TextEncoder().encode(`group-${group}`);
    replica.leaseSlot = await this.engine.createGroupWith(group, descriptor, [this.member]);
    return replica;
  }

  /** Resolves once `condition` holds. It is checked after each event. */
  until(condition: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const look = () => {
        if (!condition()) return;
        this.waiting.delete(look);
        resolve();
      };
      this.waiting.add(look);
      look();
    });
  }

  settled(request: number, result: Result): void {
    this.answers.set(request, (this.answers.get(request) ?? 0) + 1);
    this.client.settled(request, result);
    this.look();
  }

  refused(request: number, _group: number, reason: number, unknown: boolean): void {
    this.client.refused(request, reason, unknown);
  }

  leaderChanged(replica: Replica): void {
    if (replica.leading) this.client.leaderAppeared();
    this.look();
  }

  replicaFailed(_replica: Replica, error: unknown): void {
    this.failures.push(error);
  }

  storageFailed(_kind: number, message: string): void {
    this.failures.push(message);
  }

  logged(): void {}

  called(call: HostCall): void {
    this.calls.receive(call);
  }

  memberWanted(group: number): void {
    const replica = this.host.attach(group, `group-${group}`, this.machine(group));
    const slot = this.engine.bindGroup(group);
    slot.then(
      (it) => {
        replica.leaseSlot = it;
      },
      (error: unknown) => this.failures.push(error),
    );
  }

  private look(): void {
    for (const look of [...this.waiting]) look();
  }

  private machine(group: number): () => StateMachine {
    const build = this.builders.get(group);
    if (build === undefined) throw new Error(`no code of group ${group}`);
    return build;
  }
}
