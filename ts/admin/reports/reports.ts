/** Admin RPCs between nodes. The field names of their messages are wire format. */

import { hostname } from "node:os";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { ADMIN_CALL_MS, ADMIN_POLL_MS, HASH_END } from "../../base/limits.ts";
import { residentBytes } from "../../base/metrics/process-memory.ts";
import type { RestoreHold } from "../../base/restore-hold.ts";
import { VERSION } from "../../base/version.ts";
import { isEstablished } from "../../calls/read/reads.ts";
import type { NodeRpc } from "../../calls/rpc/node-rpc.ts";
import type { NativeEngine } from "../../replica/addon/engine.ts";
import { isUnreadable } from "../../replica/addon/errors.ts";
import type { Host } from "../../replica/host/host.ts";
import type { Replica } from "../../replica/host/replica.ts";
import { readGroupHold } from "../../shard/leader/group-hold.ts";
import { NativeShard } from "../../shard/leader/native-shard.ts";
import { nativeShardOf } from "../../shard/leader/shard-wrapper.ts";
import { addCounts, type CallCounts, totalOf } from "../traffic/counts.ts";
import type { ClientRegistry, ClientsReport } from "../traffic/registry.ts";
import type { BusyShardView, TransactionsView } from "../types.ts";
import type { DeploymentReport } from "./deployment.ts";
import { catchUpProblems, lagProblems } from "./lag.ts";
import { lockProblems } from "./transactions.ts";

/** Timeout for computing a replica's checksum on request. */
const VERIFY_CALL_MS = 20_000;

/** RPC names. */
const CALL = {
  report: "admin.report",
  deployment: "admin.deployment",
  quorums: "admin.quorums",
  holds: "admin.holds",
  members: "admin.members",
  details: "admin.details",
  checksum: "admin.checksum",
} as const;

/** Sent instead of a checksum for a damaged replica. */
export const DAMAGED = "damaged";

/** The calls of a member's application and of the clients that report to it. */
export interface TrafficReport {
  /** When they were read, in milliseconds since the member's process started. */
  readonly at: number;
  readonly counts: CallCounts;
  readonly clients: ClientsReport;
}

/** A node's own status. */
export interface NodeReport {
  /** Groups in which a quorum confirms its leadership. */
  readonly leads: readonly number[];
  readonly version: string;
  readonly uptimeSeconds: number;
  readonly memoryBytes: number;
  /** Memory used by keys and values, and its limit. */
  readonly keysBytes: number;
  readonly keysBytesMax: number;
  readonly cacheHits: number | null;
  readonly diskBytes: number;
  readonly requestsInFlight: number;
  /** Problems that do not stop the node from serving. */
  readonly problems: readonly string[];
  /** Whether it is still catching up after its start. */
  readonly isCatchingUp: boolean;
  /** Unrepaired damage by group ID. */
  readonly damaged: ReadonlyMap<number, "snapshot" | "state">;
  /** Pending calls of retried hooks, by keyspace or group. */
  readonly hookCallsWaiting: ReadonlyMap<string, number>;
  readonly transactions: TransactionsView;
  /** For the groups in `leads` that have an ordered index, the hash below which it is complete. */
  readonly indexedBelow: ReadonlyMap<number, number>;
  /** The same for their declared indexes, by number. */
  readonly declaredBelow: ReadonlyMap<number, ReadonlyMap<number, number>>;
  /** The stored bytes of the shards in `leads`. */
  readonly shardBytes: ReadonlyMap<number, number>;
  /** The holds of restores on the consensus groups in `leads`. 0.5.0 sends none. */
  readonly holds?: ReadonlyMap<number, RestoreHold>;
  readonly host: string;
  readonly traffic: TrafficReport;
  /** Empty unless it leads the directory. */
  readonly busyShards: readonly BusyShardView[];
  /** If it leads the directory, the copied share of each transfer by workflow ID. */
  readonly copyProgress?: ReadonlyMap<number, number> | undefined;
  readonly snapshots: ReturnType<NativeEngine["snapshotProgress"]>;
}

/** Reports by node ID; `undefined` for a node that did not respond. */
export type ReportsByNode = ReadonlyMap<number, NodeReport | undefined>;

/** The voters of a group, as its leader sees them. */
export interface Quorum {
  readonly group: number;
  readonly leader: number;
  /** Whether a membership change is in progress. */
  readonly changing: boolean;
  readonly voters: readonly { readonly node: number; readonly caughtUp: boolean }[];
}

/** A group's membership according to one replica's log. */
export interface MembersInLog {
  readonly group: number;
  readonly voters: readonly number[];
  readonly learners: readonly number[];
  /** The position of that log's last entry. */
  readonly lastTerm: number;
  readonly lastIndex: number;
}

/** Identifies a group's state after the entry at `index`. */
export interface CheckedState {
  readonly group: number;
  readonly index: number;
}

/** Dependencies of `NodeReports`. */
export interface ReportsContext {
  readonly node: number;
  readonly host: Host;
  readonly engine: NativeEngine;
  readonly calls: NodeRpc;
  readonly electionTimeout: number;
  /** Groups with a local replica. */
  storedGroups(): Iterable<number>;
  /** Problems with storage and memory. */
  problems(): readonly string[];
  deployment(): DeploymentReport;
  readonly clients: ClientRegistry;
  /** The calls of the application on this node. */
  callCounts(): CallCounts;
  requestsInFlight(): number;
  hookCallsWaiting(): ReadonlyMap<string, number>;
  cacheHits(): number | null;
  transactions(): TransactionsView;
  /** The memory limit for keys and values. */
  readonly keysBytesMax: number;
  /** Diagnostics for `sysdump`, without secrets. */
  details(): Promise<unknown>;
}

/** Returns a check of whether a quorum confirms a replica's leadership, which asks once per Raft group. */
export function leadershipCheck(electionTimeout: number): (replica: Replica) => Promise<boolean> {
  const asked = new Map<Replica, Promise<boolean>>();
  return async (replica) =>
    replica.leading &&
    asked.getOrInsertComputed(replica.sharedGroup ?? replica, (group) =>
      isEstablished(group, electionTimeout),
    );
}

/** Serves this node's reports on leadership, resources and replication, and fetches its peers'. */
export class NodeReports {
  /** Asks the planner, once this node has opened the directory. */
  busyShards: () => readonly BusyShardView[] = () => [];
  /** Asks the workflow executor, if it runs here. */
  copyProgress: () => NodeReport["copyProgress"] = () => undefined;
  private readonly context: ReportsContext;
  private readonly hosts = new Map<number, string>();

  constructor(context: ReportsContext) {
    this.context = context;
    const { calls } = context;
    calls.handle(CALL.report, ({ isPassive }) => this.report(isPassive === true));
    calls.handle(CALL.deployment, () => context.deployment());
    calls.handle(CALL.quorums, ({ groups }) => this.quorums(groups as readonly number[]));
    calls.handle(CALL.holds, ({ groups }) => this.holds(groups as readonly number[]));
    calls.handle(CALL.members, ({ groups }) => this.localMembers(groups as readonly number[]));
    calls.handle(CALL.details, () => context.details());
    calls.handle(CALL.checksum, (message) => this.check(message as unknown as CheckedState));
  }

  /**
   * Fetches reports; `undefined` for a node that does not respond. In a passive report, no quorum
   * confirms the node's leadership, so no group is woken.
   */
  async reports(
    nodes: Iterable<number>,
    isPassive = false,
  ): Promise<Map<number, NodeReport | undefined>> {
    const own = () => this.report(isPassive);
    const reports = await this.callNodes(nodes, CALL.report, { isPassive }, own);
    for (const [node, report] of reports) if (report?.host) this.hosts.set(node, report.host);
    return reports;
  }

  /** The calls of this member and its clients so far. */
  counters(): Omit<TrafficReport, "clients"> {
    const { clients, callCounts } = this.context;
    return { at: performance.now(), counts: addCounts(callCounts(), clients.counts) };
  }

  /** The host name in a node's last report. It matters most once the node stops answering. */
  hostOf(node: number): string | null {
    return this.hosts.get(node) ?? null;
  }

  /** `undefined` for a node that does not answer. No group is woken. */
  deployments(nodes: Iterable<number>): Promise<Map<number, DeploymentReport | undefined>> {
    return this.callNodes(nodes, CALL.deployment, {}, async () => this.context.deployment());
  }

  /** The voters of each group whose leader responds. */
  async quorumsOf(
    nodes: Iterable<number>,
    groups: readonly number[],
  ): Promise<Map<number, Quorum>> {
    const own = () => this.quorums(groups);
    const answers = await this.callNodes<readonly Quorum[]>(nodes, CALL.quorums, { groups }, own);
    const found = new Map<number, Quorum>();
    for (const quorums of answers.values()) {
      for (const quorum of quorums ?? []) found.set(quorum.group, quorum);
    }
    return found;
  }

  /** The hold on each of these consensus groups whose leader responds. It needs no module. */
  async holdsOf(
    nodes: Iterable<number>,
    groups: readonly number[],
  ): Promise<Map<number, RestoreHold | null>> {
    const answers = await this.callNodes(nodes, CALL.holds, { groups }, () => this.holds(groups));
    return new Map(answers.values().flatMap((holds) => holds ?? []));
  }

  /** The memberships recorded in each node's replicas. No group is woken. */
  members(
    nodes: Iterable<number>,
    groups: readonly number[],
  ): Promise<Map<number, readonly MembersInLog[] | undefined>> {
    return this.callNodes(nodes, CALL.members, { groups }, () => this.localMembers(groups));
  }

  /** Fetches diagnostics for `sysdump`. */
  details(nodes: Iterable<number>): Promise<Map<number, unknown>> {
    return this.callNodes(nodes, CALL.details, {}, () => this.context.details());
  }

  /** Fetches replica checksums; `null` for a replica that has none at that index. */
  checksums(
    nodes: Iterable<number>,
    state: CheckedState,
  ): Promise<Map<number, string | null | undefined>> {
    return this.callNodes(nodes, CALL.checksum, state, () => this.check(state), VERIFY_CALL_MS);
  }

  private async callNodes<T>(
    nodes: Iterable<number>,
    type: string,
    message: object,
    own: () => Promise<T>,
    timeoutMs: number = ADMIN_CALL_MS,
  ): Promise<Map<number, T | undefined>> {
    const answers = new Map<number, T | undefined>();
    const one = async (node: number) => {
      const { calls } = this.context;
      const answer =
        node === this.context.node
          ? own()
          : (calls.call(node, { type, ...message }, timeoutMs) as Promise<T>);
      answers.set(node, await answer.catch(() => undefined));
    };
    await Promise.all([...nodes].map(one));
    return answers;
  }

  /** The checksum, unless the state or its files are damaged. */
  private async check(state: CheckedState): Promise<string | null> {
    const { engine } = this.context;
    const checksum = this.checksum(state).catch((error) => (isUnreadable(error) ? DAMAGED : null));
    return (await engine.scrub(state.group)) ? checksum : DAMAGED;
  }

  /** Waits for the local replica to reach the index, and returns its checksum. */
  private async checksum({ group, index }: CheckedState): Promise<string | null> {
    const { host, engine } = this.context;
    // Without the module there is no JS replica, but the engine may hold the state.
    if (host.replica(group) === undefined) return engine.shardChecksum(group, index);
    const deadline = new Deadline(VERIFY_CALL_MS);
    for (;;) {
      const replica = host.replica(group);
      if (replica === undefined || deadline.isOver()) return null;
      if (replica.reached >= index) {
        const result = await host.checks.result(replica, index);
        return result?.checksum ?? null;
      }
      await pause(ADMIN_POLL_MS);
    }
  }

  private async report(isPassive: boolean): Promise<NodeReport> {
    const { host, engine, storedGroups, keysBytesMax, electionTimeout } = this.context;
    const statistics = engine.statistics();
    const leads: number[] = [];
    const damaged = new Map<number, "snapshot" | "state">();
    const indexedBelow = new Map<number, number>();
    const declaredBelow = new Map<number, ReadonlyMap<number, number>>();
    const shardBytes = new Map<number, number>();
    const holds = new Map<number, RestoreHold>();
    const confirms = leadershipCheck(electionTimeout);
    const one = async (group: number) => {
      const what = engine.damaged(group);
      if (what !== null) damaged.set(group, what);
      const replica = host.replica(group);
      if (!replica?.leading) return;
      if (!isPassive && !(await confirms(replica))) return;
      leads.push(group);
      const hold = nativeShardOf(replica.machine)?.groupHold;
      if (hold) holds.set(group, hold);
      const {
        indexedBelow: below = 0,
        bytes = 0,
        declaredIndexes = [],
      } = engine.shardInfo(group) ?? {};
      if (bytes > 0) shardBytes.set(group, bytes);
      if (below > 0) indexedBelow.set(group, below);
      const shard = this.context.host.replica(group)?.machine;
      const covered = (index: number) =>
        shard instanceof NativeShard ? shard.coverage.coveredBelow(index) : HASH_END;
      if (declaredIndexes.length > 0)
        declaredBelow.set(
          group,
          new Map(
            declaredIndexes.map(([index = 0, hash = 0]) => [index, Math.min(hash, covered(index))]),
          ),
        );
    };
    await Promise.all([...storedGroups()].map(one));
    const transactions = this.transactions();
    return {
      leads,
      damaged,
      transactions,
      indexedBelow,
      declaredBelow,
      shardBytes,
      holds,
      busyShards: this.busyShards(),
      copyProgress: this.copyProgress(),
      snapshots: engine.snapshotProgress(),
      host: hostname(),
      traffic: { ...this.counters(), clients: this.context.clients.report() },
      isCatchingUp: statistics.groupsCatchingUp > statistics.groupsStranded,
      version: VERSION,
      uptimeSeconds: Math.round(process.uptime()),
      memoryBytes: residentBytes(),
      keysBytes: statistics.shardBytes,
      keysBytesMax,
      cacheHits: this.context.cacheHits(),
      diskBytes: statistics.journalDiskBytes,
      requestsInFlight: this.context.requestsInFlight(),
      problems: [
        ...this.context.problems(),
        ...catchUpProblems(statistics),
        ...lagProblems(statistics),
        ...lockProblems(transactions.oldestLockMs),
      ],
      hookCallsWaiting: this.context.hookCallsWaiting(),
    };
  }

  private transactions(): TransactionsView {
    const own = this.context.transactions();
    const { calls, transactionRetries: retries } = this.context.clients.counts;
    return {
      ...own,
      commits: own.commits + (calls?.transactions ?? 0),
      conflicts: own.conflicts + (retries?.outdated ?? 0) + (retries?.locked ?? 0),
      retries: own.retries + totalOf(retries),
    };
  }

  private async localMembers(groups: readonly number[]): Promise<MembersInLog[]> {
    const one = async (group: number): Promise<MembersInLog[]> => {
      const status = await this.context.engine.groupStatus(group).catch(() => undefined);
      if (status === undefined) return [];
      const { members, lastTerm, lastIndex } = status;
      const those = (votes: boolean) =>
        members.filter(({ voter }) => voter === votes).map(({ node }) => node);
      return [{ group, voters: those(true), learners: those(false), lastTerm, lastIndex }];
    };
    return (await Promise.all(groups.map(one))).flat();
  }

  private async holds(groups: readonly number[]): Promise<[number, RestoreHold | null][]> {
    const led = await this.quorums(groups);
    return led.map(({ group }) => [group, readGroupHold(this.context.engine, group)]);
  }

  private async quorums(groups: readonly number[]): Promise<Quorum[]> {
    const { host, engine, node, electionTimeout } = this.context;
    const one = async (group: number): Promise<Quorum[]> => {
      const replica = host.leadOf(group);
      if (!(await isEstablished(replica, electionTimeout))) return [];
      const { members, changing } = await engine.groupStatus(group);
      const voters = members
        .filter(({ voter }) => voter)
        .map((member) => ({
          node: member.node,
          caughtUp: member.node === node || member.caughtUp,
        }));
      return [{ group, leader: node, changing, voters }];
    };
    return (await Promise.all(groups.map(one))).flat();
  }
}
