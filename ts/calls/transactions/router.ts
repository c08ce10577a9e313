/** Delivers transaction requests to shard leaders, and serves those for the shards led here. */

import type { RaftKVError } from "../../base/errors.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import type { Host } from "../../replica/host/host.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import type { TransactionPeers } from "../../shard/leader/shard-context.ts";
import { JointCommits } from "../../shard/leader/transactions/joint-commits.ts";
import { LoadedValues } from "../../shard/leader/transactions/loaded-values.ts";
import type { ShardTransactions } from "../../shard/leader/transactions/shard-transactions.ts";
import { CheckWindow } from "../../shard/leader/unique/check-window.ts";
import {
  DONE,
  ELSEWHERE,
  type JointRequest,
  type RecoverRequest,
  type ResolveRequest,
  type TransactionReply,
  type TransactionRequest,
} from "../../shard/protocol/transaction-messages.ts";
import type { Finding, ProbeRequest, TermInsertion } from "../../shard/protocol/unique-terms.ts";
import { OWN_CALL } from "../call.ts";
import type { Reads } from "../read/reads.ts";
import type { Caller, NodeRpc } from "../rpc/node-rpc.ts";
import { TransactionChannel } from "./channel.ts";
import { TransactionMetrics } from "./metrics.ts";
import { type ProbedKeyspace, probeShards } from "./probes.ts";
import { isAllowed } from "./request-checks.ts";
import { roleDenial } from "./role-checks.ts";

/** The router's dependencies on its node. */
export interface RouterContext {
  readonly engine: NativeEngine;
  readonly host: Host;
  readonly calls: NodeRpc;
  readonly reads: Reads;
  readonly features: { hasTransactions(): boolean; enableTransactions(): Promise<void> };
  /** The router of the member that this process runs beside its client, if any. */
  localMember(): TransactionRouter | undefined;
  /** The known reason why a keyspace cannot be served. */
  absence(keyspace: number): RaftKVError | undefined;
  /** The Raft group of a shard, as far as this node knows. */
  raftGroupOf(shard: number): number;
  /** A keyspace in the local directory. */
  keyspace(name: string): ProbedKeyspace | undefined;
}

const MALFORMED: TransactionReply = {
  type: "rejected",
  code: "INVALID_ARGUMENT",
  message: "malformed transaction request",
};

/** One attempt per call: finding another leader or owner is up to the caller. */
export class TransactionRouter implements TransactionPeers {
  readonly metrics: TransactionMetrics = new TransactionMetrics();
  readonly loadedValues: LoadedValues = new LoadedValues();
  /** This node's identity. */
  readonly self: Caller;
  private readonly context: RouterContext;
  private readonly channel: TransactionChannel;
  private readonly jointCommits: JointCommits;
  /** The searches for leaders that are in flight, by group. A burst shares one. */
  private readonly searches = new Map<number, Promise<number>>();
  private readonly checkWindows = new Map<string, CheckWindow>();

  constructor(context: RouterContext) {
    const { node, incarnation } = context.engine.identity();
    this.self = { node, incarnation, isMember: true };
    this.context = context;
    this.jointCommits = new JointCommits(context.engine);
    this.channel = new TransactionChannel(
      context.calls,
      (group, request, caller) => this.receive(group, request, caller),
      (peer, group) => context.reads.hints.markUnresponsive(group, peer),
    );
  }

  /** The group that owns a hash according to the local routes, or `null`. */
  ownerOf(keyspace: number, hash: number): number | null {
    const { engine } = this.context;
    return engine.isEnding ? null : engine.findGroup(keyspace, hash);
  }

  /** Whether these shards are in one Raft group, according to the local metadata. */
  shareGroup(shards: readonly number[]): boolean {
    const { raftGroupOf } = this.context;
    const group = raftGroupOf(shards[0] ?? 0);
    return shards.every((shard) => raftGroupOf(shard) === group);
  }

  sendToOwner(
    keyspace: number,
    hash: number,
    request: ResolveRequest | RecoverRequest | ProbeRequest,
  ): Promise<TransactionReply> {
    const group = this.ownerOf(keyspace, hash);
    if (group !== null) return this.send(group, request, 0);
    const isRemoved = this.context.absence(keyspace)?.code === "NO_SUCH_KEYSPACE";
    return Promise.resolve(isRemoved ? DONE : ELSEWHERE);
  }

  probe(writer: string, insertions: readonly TermInsertion[]): Promise<Finding[]> {
    const { keyspace } = this.context;
    return probeShards({ keyspace, sendToOwner: this.sendToOwner.bind(this) }, writer, insertions);
  }

  checkWindow(keyspace: string): CheckWindow {
    return this.checkWindows.getOrInsertComputed(
      keyspace,
      () => new CheckWindow(() => this.context.keyspace(keyspace)?.shards.length ?? 1),
    );
  }

  /** Sends a request of about `bytes` to a group's leader. Never rejects. */
  async send(group: number, request: TransactionRequest, bytes: number): Promise<TransactionReply> {
    const { reads } = this.context;
    const { hints } = reads;
    const local = this.context.localMember() ?? this;
    const node = local.context.host.replica(group)?.leading
      ? this.self.node
      : reads.remoteLeader(group) || (await this.findLeader(group));
    let reply = ELSEWHERE;
    if (node === this.self.node) reply = await local.serve(group, request, this.self);
    else if (node !== 0) reply = await this.channel.send(node, group, request, bytes);
    if (reply.type === "elsewhere" || reply.type === "unknown") {
      hints.forget(group, node);
      if (reply.type === "elsewhere" && reply.leader !== 0) hints.remember(group, reply.leader);
      reads.missed();
    } else if (node !== this.self.node) {
      hints.markResponsive(node);
      hints.remember(group, node);
    }
    return reply;
  }

  private findLeader(group: number): Promise<number> {
    const { searches, context } = this;
    const search =
      searches.get(group) ??
      context.reads.leader(group, OWN_CALL).finally(() => searches.delete(group));
    searches.set(group, search);
    return search;
  }

  private receive(group: number, request: unknown, caller: Caller): Promise<TransactionReply> {
    if (!isAllowed(request, caller)) return Promise.resolve(MALFORMED);
    return this.serve(group, request, caller);
  }

  private async serve(
    group: number,
    request: TransactionRequest,
    caller: Caller,
  ): Promise<TransactionReply> {
    const { host, features } = this.context;
    const replica = host.replica(group);
    if (replica === undefined) return ELSEWHERE;
    if (!replica.leading) {
      return { type: "elsewhere", leader: replica.leader === this.self.node ? 0 : replica.leader };
    }
    const shard = replica.machine;
    if (!(shard instanceof NativeShard)) return ELSEWHERE;
    try {
      if (!features.hasTransactions()) await features.enableTransactions();
      // A failure, a dry run or a probe is answered without the log.
      if (("keys" in request || request.type === "probe") && !replica.canRead())
        await replica.readable();
      if (host.replica(group) !== replica || !replica.whole) return ELSEWHERE;
      if (request.type === "probe") return (await shard.unique.answer(request)) ?? ELSEWHERE;
      if (!this.knowsOtherShards(request)) return ELSEWHERE;
    } catch {
      return ELSEWHERE;
    }
    const denial = caller.role && roleDenial(caller.role, request, shard, this.localShard);
    if (denial !== undefined) return denial;
    if (request.type !== "decide" || request.parts === undefined)
      return shard.transactions.handle(request, caller);
    const shards = this.servedTogether(request.parts, group) ?? [shard.transactions];
    const raftGroup = this.context.raftGroupOf(group);
    return this.jointCommits.handle(request as JointRequest, caller, shards, raftGroup);
  }

  private readonly localShard = (id: number): NativeShard | undefined => {
    const machine = this.context.host.replica(id)?.machine;
    return machine instanceof NativeShard ? machine : undefined;
  };

  /** The shards of a decision's parts, if this node serves them all in the home shard's Raft group. */
  private servedTogether(parts: JointRequest["parts"], home: number): ShardTransactions[] | null {
    const { host } = this.context;
    const { sharedGroup } = host.replica(home) ?? {};
    if (sharedGroup === undefined || parts.at(-1)?.[0] !== home) return null;
    const shards: ShardTransactions[] = [];
    for (const [shard] of parts) {
      const replica = host.replica(shard);
      if (replica?.sharedGroup !== sharedGroup || !replica.leading || !replica.whole) return null;
      if (!(replica.machine instanceof NativeShard)) return null;
      shards.push(replica.machine.transactions);
    }
    return shards;
  }

  /** An intent or a record that names an unknown keyspace could never be resolved. */
  private knowsOtherShards(request: TransactionRequest): boolean {
    const isKnown = ([keyspace, hash]: readonly [number, number, number]) =>
      this.ownerOf(keyspace, hash) !== null;
    if (request.type === "prepare") return isKnown(request.home);
    return request.type !== "decide" || request.participants.every(isKnown);
  }
}
