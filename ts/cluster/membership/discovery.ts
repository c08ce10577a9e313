/** Discovers nodes of this cluster that the local fleet state does not list. */

import { RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { repeatUntil } from "../../base/flow/retry.ts";
import {
  ADDRESS_LENGTH_MAX,
  JOIN_RETRY_MS,
  NON_MEMBER_DIAL_MS,
  UNREACHABLE_AFTER_MS,
} from "../../base/limits.ts";
import type { Caller, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { DECLARED_LOST } from "../../config/logging/engine-errors.ts";
import type { NodeContext } from "../node-context.ts";
import { isBoundedString } from "../placement/admission.ts";
import { gapsOf } from "../placement/lost-nodes.ts";
import { endsInGap, type Gap, type Gaps, type LogEnd } from "../placement/recovery-gaps.ts";
import { FLEET_GROUP } from "../placement/state.ts";
import { schedule } from "../timer.ts";
import type { AddressBook, Addresses } from "./address-book.ts";
import { forEachSeed, type SeedStatus, seedRpcTimeout } from "./joining.ts";

/** Nodes outside the fleet whose addresses a node remembers. */
const OUTSIDERS_MAX = 16;
/** Time that a recovery waits for nodes outside the fleet to join. */
const OUTSIDERS_WAIT_MS = 10_000;

const SEED_BACKOFF = new Backoff(1_000, 15_000);

/** The RPC by which nodes discover their cluster and each other. */
export const STATUS_CALL = "status";

/** Status fields that are sent only within a cluster. */
interface DiscoveryFields {
  /** Sent to a caller that is not in the fleet. */
  readonly gaps?: Gaps;
  /** Sent in a roll call: every node that the receiver knows of. */
  readonly known?: Addresses;
}

/** The result of a roll call: the nodes that anyone mentioned, and those that replied. */
export interface RollCall {
  readonly named: ReadonlySet<number>;
  readonly present: ReadonlySet<number>;
}

/** Dependencies of `PeerDiscovery`. */
export interface DiscoveryContext {
  readonly addresses: AddressBook;
  /** This node's advertised address. */
  address(): string | null;
  /** Whether this node is in the fleet and not leaving. */
  stays(): boolean;
  /** Called when this node must not join. */
  refused(error: RaftKVError): void;
}

/**
 * Tracks *unlisted* peers: nodes of this cluster that are missing from the local fleet state
 * because one side was down for a long time. A quorum would reconcile them, so they matter mainly
 * in a recovery.
 *
 * A recovery learns of every node that any survivor can find. A node that it missed cannot rejoin
 * if it has entries that the recovery discarded.
 */
export class PeerDiscovery {
  private readonly core: NodeContext;
  private readonly context: DiscoveryContext;
  private readonly openedAt = performance.now();
  /** The last contact with each unlisted peer, oldest first. */
  private readonly unlisted = new Map<number, { address: string; at: number }>();
  /**
   * The end of the fleet's log, saved because the replica is deleted on learning of its removal.
   */
  private fleetLogEnd: LogEnd | null = null;
  /** The fleet group's own recovery gap, which it can record only once it serves again. */
  private pendingGap: Gap | undefined;

  /** The node that last answered at each configured seed. */
  private readonly atSeeds = new Map<string, number>();
  /** The same for the hosts of seeds that resolve to several. */
  private readonly behindSeeds = new Map<string, number>();
  private cancelCall: (() => void) | undefined;

  constructor(core: NodeContext, context: DiscoveryContext) {
    this.core = core;
    this.context = context;
  }

  /** Addresses of recently seen unlisted peers, for use as additional seeds. */
  get addresses(): string[] {
    return this.recentlySeen().map(([, address]) => address);
  }

  /** The nodes that last answered at the seed addresses. */
  get seedNodes(): number[] {
    return [...this.atSeeds.values()];
  }

  /** Like `seedNodes`, with every node behind a name that several share. */
  get founders(): number[] {
    const single = [...this.atSeeds].filter(([seed]) => this.hostsOf(seed).length === 0);
    const hosts = this.core.settings.seeds.flatMap((seed) => this.hostsOf(seed));
    return [
      ...single.map(([, node]) => node),
      ...hosts.flatMap((host) => this.behindSeeds.get(host) ?? []),
    ];
  }

  /** The configured seeds at which no node has answered. */
  get silentSeeds(): string[] {
    return [...new Set(this.core.settings.seeds)].filter((seed) => !this.atSeeds.has(seed));
  }

  private hostsOf(seed: string): readonly string[] {
    return this.core.engine.resolvedAddresses(seed);
  }

  /** Must be called before the fleet replica can receive messages. */
  async saveFleetLogEnd(): Promise<void> {
    const end = await this.core.engine.logEnd(FLEET_GROUP).catch(() => null);
    this.fleetLogEnd = end ?? this.fleetLogEnd;
  }

  /**
   * Requests the status of the node at an address.
   *
   * @throws `CLUSTER_MISMATCH` if a local log ends in one of the cluster's recovery gaps.
   */
  async status(seed: string, timeoutMs: number): Promise<SeedStatus> {
    const { engine } = this.core;
    await this.saveFleetLogEnd();
    const { node, reply } = await this.ask(seed, timeoutMs);
    for (const [group, gaps] of reply.gaps ?? []) {
      const end = group === FLEET_GROUP ? this.fleetLogEnd : await engine.logEnd(group);
      if (end === null || !gaps.some((gap) => endsInGap(end, gap))) continue;
      const error = missedRecoveryError(seed);
      this.context.refused(error);
      throw error;
    }
    return { ...reply, node };
  }

  /** Builds the discovery fields of a status reply. */
  async answer({ address, isRollCall }: RpcMessage, caller: Caller): Promise<DiscoveryFields> {
    if (!caller.isMember) return {};
    if (isBoundedString(address, ADDRESS_LENGTH_MAX)) this.trackIfUnlisted(caller.node, address);
    if (isRollCall === true) return { known: await this.known() };
    const { fleet } = this.core;
    return fleet.nodes.has(caller.node) ? {} : { gaps: gapsOf(fleet) };
  }

  /**
   * Keeps calling the seeds once all of them have left the fleet. A departed node knows only its
   * seeds, so it could not find the cluster again otherwise.
   */
  callSeedsThatLeft(retries = 0): void {
    const { settings } = this.core;
    if (this.cancelCall !== undefined || !this.haveSeedsLeft()) return;
    this.cancelCall = schedule(SEED_BACKOFF.delayMs(retries), () => {
      this.cancelCall = undefined;
      if (!this.haveSeedsLeft()) return;
      for (const seed of settings.seeds) this.ask(seed, seedRpcTimeout(settings)).catch(() => {});
      this.callSeedsThatLeft(retries + 1);
    });
  }

  private haveSeedsLeft(): boolean {
    const { isOpen, settings, fleet } = this.core;
    if (!isOpen || settings.seeds.length === 0 || !this.context.stays()) return false;
    return !this.seedNodes.some((node) => fleet.nodes.has(node));
  }

  /** Stops calling the seeds. */
  close(): void {
    this.cancelCall?.();
  }

  /** Waits until peers that have no quorum and use this node as a seed have had time to call. */
  async waitForInboundProbes(): Promise<void> {
    const due = this.openedAt + UNREACHABLE_AFTER_MS + seedRpcTimeout(this.core.settings);
    await pause(due - performance.now());
  }

  /**
   * Transitively contacts the seeds and all known nodes, and registers the responders' addresses.
   */
  async rollCall(): Promise<RollCall> {
    const { engine, settings } = this.core;
    const roll = { named: new Set<number>(), present: new Set<number>() };
    const asked = new Set([""]);
    const askAll = async (known: Addresses) => {
      for (const [node] of known) roll.named.add(node);
      await Promise.all(known.map(([, address]) => askOne(address)));
    };
    const askOne = async (at: string) => {
      if (asked.has(at)) return;
      asked.add(at);
      const answer = await this.ask(at, seedRpcTimeout(settings), true).catch(() => undefined);
      if (answer?.cluster !== engine.identity().cluster) return;
      const { node, address, reply } = answer;
      roll.present.add(node);
      if (this.trackIfUnlisted(node, address)) this.context.addresses.learn([[node, address]]);
      await askAll([[node, at], ...(reply.known ?? [])]);
    };
    const seeds = {
      seeds: settings.seeds,
      behind: (seed: string) => engine.resolvedAddresses(seed),
    };
    await Promise.all([askAll(await this.known()), forEachSeed(seeds, askOne)]);
    return roll;
  }

  /** Waits, up to a timeout, until the fleet has readmitted these nodes. */
  async waitForReadmission(nodes: readonly number[]): Promise<void> {
    await repeatUntil(new Deadline(OUTSIDERS_WAIT_MS), JOIN_RETRY_MS, () => {
      this.core.checkOpen();
      return nodes.every((node) => this.core.fleet.nodes.has(node));
    });
  }

  /** Remembers the gap from a forced recovery of the fleet group on this node. */
  fleetRewound(gap: Gap): void {
    this.pendingGap = gap;
  }

  /** Records any pending gap, once this node has registered in the fleet. */
  async registered(): Promise<void> {
    const gap = this.pendingGap;
    if (gap !== undefined)
      await this.core.fleetRequest({ type: "noteRewind", group: FLEET_GROUP, to: 0, gap });
    this.pendingGap = undefined;
    this.fleetLogEnd = null;
  }

  private async ask(seed: string, timeoutMs: number, isRollCall = false) {
    const message = { type: STATUS_CALL, address: this.context.address(), isRollCall };
    const answer = await this.core.calls.callAddress(seed, message, timeoutMs);
    const { seeds } = this.core.settings;
    if (seeds.includes(seed)) this.atSeeds.set(seed, answer.node);
    if (seeds.some((one) => this.hostsOf(one).includes(seed)))
      this.behindSeeds.set(seed, answer.node);
    return { ...answer, reply: answer.reply as Omit<SeedStatus, "node"> & DiscoveryFields };
  }

  /** Remembers a peer if it is unlisted, and returns whether it is. */
  private trackIfUnlisted(node: number, address: string): boolean {
    const { unlisted, core } = this;
    unlisted.delete(node);
    if (node === core.nodeId || core.fleet.nodes.has(node)) return false;
    unlisted.set(node, { address, at: performance.now() });
    for (const oldest of unlisted.keys())
      if (unlisted.size > OUTSIDERS_MAX) unlisted.delete(oldest);
    return true;
  }

  /** Entries expire because another cluster may reuse an address. */
  private recentlySeen(): Addresses {
    const lately = [...this.unlisted].filter(
      ([, { at }]) => performance.now() - at < NON_MEMBER_DIAL_MS,
    );
    return lately.map(([node, { address }]) => [node, address]);
  }

  private async known(): Promise<Addresses> {
    const { engine, fleet } = this.core;
    // The membership in the log may be ahead of the applied state.
    const status = await engine.groupStatus(FLEET_GROUP).catch(() => undefined);
    const known = new Map(status?.members.map(({ node, address }) => [node, address]));
    for (const { id, address } of fleet.nodes.values()) known.set(id, address ?? "");
    return [...known, ...this.context.addresses.known, ...this.recentlySeen()];
  }
}

function missedRecoveryError(seed: string): RaftKVError {
  const message =
    `the cluster at ${seed} was recovered without this node, which has later entries. ` +
    'Start it with an empty data directory. To save those entries first, see "Lost majority" in docs/operations/recovery.md';
  return new RaftKVError("CLUSTER_MISMATCH", message, { cause: DECLARED_LOST });
}
