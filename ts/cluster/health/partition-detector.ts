/** Detects partial network partitions. */
import { SYSTEM_VOTERS_MAX } from "../../base/limits.ts";
import type { RpcMessage } from "../../calls/rpc/node-rpc.ts";
import type { ControlPorts } from "../control-ports.ts";
import { FLEET_GROUP } from "../placement/state.ts";
import type { Cancel } from "../reconfiguration/reconciler.ts";

/** Interval for checking whether peers can reach a node that this one cannot. */
export const PARTITION_POLL_MS = 500;
/** Time before a broken link counts as a partial partition. Exceeds the redial interval. */
export const PARTITION_AFTER_MS = 2_500;
/** Time for which a node counts as partially partitioned after the last report. */
export const PARTITION_TTL_MS = 5_000;

/**
 * The indirect probe RPC. The receiver calls the `missed` nodes and replies with those it reached.
 * `ends` lists nodes that are known to be partitioned.
 */
const CALL = "cuts.look";

/** Dependencies of `PartitionDetector`. */
export interface PartitionPorts
  extends Pick<
    ControlPorts,
    "node" | "calls" | "fleet" | "leadsFleet" | "reachable" | "elapsed" | "schedule"
  > {
  /** Called when a node is newly found to be partitioned. */
  found(node: number): void;
}

/**
 * Finds nodes that cannot reach each other while other nodes reach both. Traffic is never relayed,
 * so a leader at one end keeps its quorum but cannot serve the other end. Leadership should move to
 * a node at neither end.
 *
 * A node that loses a peer asks the others to probe it. Once those probes have succeeded for a
 * while, it names both ends in them, which informs every node that either end reaches. Reports
 * expire unless repeated. No message or timer is needed while all peers are reachable.
 */
export class PartitionDetector {
  private readonly ports: PartitionPorts;
  /** When the report about each partitioned node expires. */
  private readonly ends = new Map<number, number>();
  /** For each unreachable peer, since when indirect probes have succeeded. */
  private reachedSince = new Map<number, number>();
  /** Set while a probe is scheduled or running. */
  private cancel: Cancel | undefined;
  private stopped = true;

  constructor(ports: PartitionPorts) {
    this.ports = ports;
    ports.calls.handle(CALL, (message) => this.answer(message));
  }

  /** Starts detection once the node has joined its cluster. */
  start(): void {
    this.stopped = false;
    this.changed();
  }

  /** Stops probing. */
  stop(): void {
    this.stopped = true;
    this.cancel?.();
  }

  /** Whether a node is at one end of a partial partition. */
  isCut(node: number): boolean {
    const until = this.ends.get(node);
    if (until !== undefined && until <= this.ports.elapsed()) this.ends.delete(node);
    return this.ends.has(node);
  }

  /** Call when peer reachability, the fleet's state or the fleet's leader changes. */
  changed(): void {
    if (this.stopped || this.cancel !== undefined) return;
    if (this.peersToProbe().length === 0) this.reachedSince.clear();
    else this.cancel = this.ports.schedule(PARTITION_POLL_MS, () => void this.probe());
  }

  /** Only the fleet's leader probes nodes that the fleet has marked unreachable. */
  private peersToProbe(): number[] {
    const { ports } = this;
    return [...ports.fleet().nodes.values()]
      .filter(({ id }) => !ports.reachable(id))
      .filter(({ unreachableSince }) => unreachableSince === null || ports.leadsFleet())
      .map(({ id }) => id);
  }

  /**
   * The nodes that are asked to probe. Every node misses one that crashes, so asking all would take a quadratic
   * number of calls. The fleet's leader does ask all: its probes make nodes that have nothing to
   * send to the missed peer notice the failure.
   */
  private helpersAmong(others: number[]): number[] {
    const { fleet, leadsFleet, reachable } = this.ports;
    if (others.length <= SYSTEM_VOTERS_MAX || leadsFleet()) return others;
    const voters = fleet().groups.byId(FLEET_GROUP)?.members ?? [];
    const helpers = others.filter((id) => voters.includes(id) && reachable(id));
    return helpers.length > 0 ? helpers : others.filter(reachable).slice(0, SYSTEM_VOTERS_MAX);
  }

  private async probe(): Promise<void> {
    const { ports, reachedSince } = this;
    const now = ports.elapsed();
    const missed = this.peersToProbe();
    // A restarted node does not reconnect to all its peers at the same instant.
    const lasting = missed.filter(
      (id) => now - (reachedSince.get(id) ?? now) >= PARTITION_AFTER_MS,
    );
    const ends = lasting.length === 0 ? [] : [ports.node, ...lasting];
    const others = [...ports.fleet().nodes.keys()].filter((id) => id !== ports.node);
    const helpers = this.helpersAmong(others);
    const listeners = ends.length === 0 ? [] : others.filter((id) => !helpers.includes(id));
    const replies = await Promise.all([
      this.ask(helpers, missed, ends, 2 * PARTITION_POLL_MS),
      this.ask(listeners, [], ends, 2 * PARTITION_POLL_MS),
    ]);
    const reached = replies.flatMap((byNode) => [...byNode.values()].flat());
    this.reachedSince = new Map(reached.map((id) => [id, reachedSince.get(id) ?? now]));
    // Act locally last, so that the transferees already know about the partition.
    if (lasting.some((id) => reached.includes(id))) this.markPartitioned(ends);
    this.cancel = undefined;
    this.changed();
  }

  private async answer({ missed, ends }: RpcMessage): Promise<number[]> {
    const answers = await this.ask(missed as number[], [], ends as number[], PARTITION_POLL_MS);
    this.markPartitioned(ends as number[]);
    return [...answers.keys()];
  }

  /** Collects the replies. */
  private async ask(nodes: number[], missed: number[], ends: number[], timeoutMs: number) {
    const { calls, reachable } = this.ports;
    const answers = new Map<number, readonly number[]>();
    const one = async (node: number) => {
      try {
        const reached = await calls.call(node, { type: CALL, missed, ends }, timeoutMs);
        answers.set(node, reached as number[]);
      } catch {
        // A node that does not answer reaches nobody.
      }
    };
    await Promise.all(nodes.filter(reachable).map(one));
    return answers;
  }

  private markPartitioned(ends: readonly number[]): void {
    if (this.stopped) return;
    const further = ends.filter((node) => !this.isCut(node));
    for (const node of ends) this.ends.set(node, this.ports.elapsed() + PARTITION_TTL_MS);
    for (const node of further) this.ports.found(node);
  }
}
