/**
 * Cluster bootstrap. A node rejoins the cluster of its data directory, joins the cluster of a seed,
 * or founds a new one.
 *
 * These invariants hold for any start order and for a crash at any step:
 * - A data directory belongs to one cluster permanently. Seeds of another cluster fail the join.
 * - Among nodes with the same seeds, only the one at the smallest address founds, and only after
 *   every seed has reported that it neither has a cluster nor is rejoining one. This also prevents
 *   a second cluster when the founder restarts with an empty directory.
 * - If that address resolves to several nodes, the one with the smallest id founds, after waiting
 *   long enough to discover a cluster founded by another.
 * - A DNS name that nodes share may omit those that are down, so the founder first waits for an
 *   expected number of empty nodes, and for all that the name lists.
 * - A running cluster whose seeds are gone sends invitations to the founder's address. The founder
 *   listens for invitations first, and joins that cluster instead. So does a node without seeds.
 *   If none arrives in time, `displacement.ts` stops the second cluster later.
 * - A node that can neither join nor found waits, and logs the reason.
 */
import { isIP } from "node:net";
import { hostname } from "node:os";
import { isTransient, messageOf, RaftKVError } from "../../base/errors.ts";
import { BOOTSTRAP_MS, JOIN_RETRY_MS } from "../../base/limits.ts";
import { splitAddress } from "../../config/options/admin-settings.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import { isDataDirRejected } from "../../replica/addon/errors.ts";

/** Shortest timeout for an RPC to a seed. */
const SEED_CALL_MS = 1_000;
/** Seed timeout in round trips: one each for TCP, TLS, the hello and the RPC, plus one spare. */
const SEED_CALL_ROUND_TRIPS = 5;
/** Interval between warnings that a node is still waiting to join. */
export const JOIN_WARNING_MS = 5_000;

const INVITATION_INTERVAL_MS_MAX = 250;
/** The default of `bootstrapExpect` behind a shared name: the smallest fault-tolerant cluster. */
const SHARED_NAME_EXPECT = 3;

/** A seed's reply to the status RPC. */
export interface SeedStatus {
  /** The seed's id, by which a node recognizes itself among its seeds. */
  readonly node: number;
  /** The seed's cluster id, or 0 until it has joined or rejoined. */
  readonly cluster: number;
  /** The seed stores a fleet replica and is still rejoining its cluster. */
  readonly returns: boolean;
  /** The caller is not in the seed's fleet. */
  readonly lacksCaller?: boolean;
  /** The feature level of the oldest release that the seed accepts. 0.5.0 omits this. */
  readonly lowestPeerLevel?: number;
}

/** The reply to a join request. */
export interface Admission {
  readonly cluster: number;
}

/** Dependencies of `joinCluster`. */
export interface JoinPorts {
  readonly node: number;
  /** This node's advertised address. */
  readonly address: string;
  /** The seed addresses. */
  readonly seeds: readonly string[];
  /** All addresses of a seed whose name resolved to several hosts when it was last dialed. */
  behind(seed: string): readonly string[];
  /** The option of that name. */
  readonly bootstrapExpect: number | undefined;
  /** See `ownHosts`. */
  readonly ownHosts: readonly string[];
  /** See `seedRpcTimeout`. */
  readonly callTime: number;
  /** See `invitationInterval`. */
  readonly invitationInterval: number;
  /** The address of a member of a running cluster that invited this node recently, if any. */
  inviter(): string | undefined;
  /** Whether a member of a running cluster recently expected another node at this address. */
  isMistakenForMember(): boolean;
  /** See `hasFixedPort`. */
  readonly hasFixedPort: boolean;
  /** The data directory's cluster id, or 0 if it has none. */
  cluster(): number;
  /** Whether the data directory holds a fleet replica. */
  hasFleet(): boolean;
  /** Creates the fleet group with this node as its only member, then assigns the cluster id. */
  found(): Promise<void>;
  /** Opens the fleet replica, and all other stored replicas so that they can vote. */
  openStored(): Promise<void>;
  /** Stores the cluster id in the data directory. */
  setCluster(cluster: number): Promise<void>;
  /** Requests the status of the node at an address. */
  status(seed: string, timeoutMs: number): Promise<SeedStatus>;
  /** Asks the node at an address to admit this node. */
  requestAdmission(seed: string, timeoutMs: number): Promise<Admission>;
  /** Sends this node's current address to a peer, and learns the addresses of the others. */
  announce(seed: string, timeoutMs: number): Promise<void>;
  /** Resolves to whether the fleet's leader added this node as a member before the timeout. */
  awaitFleet(timeoutMs: number): Promise<boolean>;
  /** Makes one attempt to register in the fleet. Resolves once the entry is applied locally. */
  register(): Promise<void>;
  pause(milliseconds: number): Promise<void>;
  /** Monotonic time in milliseconds. */
  elapsed(): number;
  /** Logs the reason for waiting. The level becomes `warn` after a long wait. */
  say(level: "info" | "warn", message: string): void;
  /** Emits a warning about a configuration problem. */
  warn(message: string): void;
  /** Throws if the node is closing. */
  checkOpen(): void;
}

/**
 * The timeout in milliseconds for an RPC on a new connection. It allows one heartbeat interval per
 * round trip.
 */
export function seedRpcTimeout({ heartbeatInterval }: { heartbeatInterval: number }): number {
  return Math.max(SEED_CALL_MS, SEED_CALL_ROUND_TRIPS * heartbeatInterval);
}

/** Milliseconds between two invitations from a cluster whose seeds are gone. */
export function invitationInterval({ heartbeatInterval }: { heartbeatInterval: number }): number {
  return Math.min(heartbeatInterval, INVITATION_INTERVAL_MS_MAX);
}

/** The only seed that may found a cluster. */
export function foundingSeed(seeds: readonly string[]): string {
  return [...seeds].sort()[0] ?? "";
}

/** Whether other nodes can know this node's address before it starts. */
export function hasFixedPort({ listen, advertise = listen }: NodeSettings): boolean {
  return advertise !== undefined && splitAddress(advertise).port !== 0;
}

/** The host names that are known to mean this node alone. */
export function ownHosts({ listen, advertise }: NodeSettings): string[] {
  const addresses = [listen, advertise].filter((address) => address !== undefined);
  return ["localhost", hostname(), ...addresses.map((address) => splitAddress(address).host)];
}

/** The result of probing every seed once. */
interface SeedProbe {
  /** Seeds that have a cluster. */
  readonly members: { readonly seed: string; readonly cluster: number }[];
  /** Seeds that are this node itself. */
  readonly own: string[];
  /** Seeds at which a node with a smaller id answered. */
  readonly preceded: string[];
  /** Unreachable seeds. */
  readonly silent: string[];
  /** Seeds that are rejoining a cluster, which this node will then join. */
  readonly returning: string[];
  /** The nodes that answered at each seed, including this one. */
  readonly answered: Map<string, Set<number>>;
  /** Unreachable addresses of seeds that resolve to several. */
  readonly absent: { readonly seed: string; readonly address: string }[];
  /** A permanent rejection by a seed, if any. */
  readonly refusal: RaftKVError | undefined;
}

/**
 * Joins or founds a cluster, and resolves once the node is registered in the fleet.
 *
 * @throws `CLUSTER_MISMATCH` if the seeds belong to another cluster, or if the node has left its
 *   cluster and has no seeds to rejoin through.
 */
export async function joinCluster(ports: JoinPorts): Promise<void> {
  if (ports.hasFleet()) return new Join(ports).rejoin();
  if (ports.seeds.length > 0) return new Join(ports).joinOrFound();
  if (ports.cluster() !== 0) {
    throw new RaftKVError(
      "CLUSTER_MISMATCH",
      "this data directory belongs to a cluster that this node has left, and no seeds are given: " +
        "add the address of one of its nodes to seeds, or use an empty directory",
    );
  }
  if (ports.hasFixedPort) return new Join(ports).joinOrFound();
  await ports.found();
  await new Join(ports).register();
}

/**
 * Requests readmission if a seed reports that the fleet has dropped this node. The local fleet
 * replica cannot find that out if all the voters it knows have been replaced. Never rejects.
 */
export async function requestReadmission(ports: JoinPorts): Promise<void> {
  const one = async (seed: string) => {
    const { lacksCaller } = await ports.status(seed, ports.callTime);
    ports.checkOpen();
    if (lacksCaller === true) await ports.requestAdmission(seed, ports.callTime * 4);
  };
  await forEachSeed(ports, (seed) => one(seed).catch(() => {})).catch(() => {});
}

/** Calls all seeds concurrently, then every host of each seed that resolves to several. */
export async function forEachSeed(
  ports: Pick<JoinPorts, "seeds" | "behind">,
  call: (address: string, seed: string) => Promise<void>,
): Promise<void> {
  const one = async (seed: string) => {
    await call(seed, seed);
    await Promise.all(ports.behind(seed).map((address) => call(address, seed)));
  };
  await Promise.all(ports.seeds.map(one));
}

class Join {
  private readonly ports: JoinPorts;
  private readonly since: number;
  private loggedAt = Number.NEGATIVE_INFINITY;
  private lastMessage = "";
  /** Since when all seeds have been waiting too, with this node not among them. */
  private noFounderSince: number | undefined;
  /** Since when this node has been the designated founder. */
  private founderSince: number | undefined;
  /** Rounds of `joinOrFound` since the last sign of a running cluster. */
  private quietRounds = 0;
  private warned = false;
  /** Seeds whose connection error has been logged. */
  private readonly explained = new Set<string>();

  constructor(ports: JoinPorts) {
    this.ports = ports;
    this.since = ports.elapsed();
  }

  /** Rejoins with a stored fleet replica. The peers may have new addresses. */
  async rejoin(): Promise<void> {
    const { ports } = this;
    // Announce before opening replicas, so that a quorum from before a recovery cannot revive.
    const announced = this.announceEverywhere();
    const refusal = await announced;
    if (isDataDirRejected(refusal)) throw refusal;
    // A rejection may arrive just after the RPC itself has failed.
    ports.checkOpen();
    // A founder that crashed before assigning the cluster id resumes founding.
    if (ports.cluster() === 0) await ports.found();
    else if (!(await this.tryOpenStored())) return joinCluster(ports);
    await this.register(announced);
  }

  /** Returns false if the fleet has just removed this node, which deletes its fleet replica. */
  private async tryOpenStored(): Promise<boolean> {
    const { ports } = this;
    try {
      await ports.openStored();
      return true;
    } catch (error) {
      if (!(error instanceof RaftKVError) || error.code !== "NOT_FOUND") throw error;
      await ports.pause(JOIN_RETRY_MS);
      return false;
    }
  }

  /** Registers the node, retrying for as long as the fleet has no leader. */
  async register(announced = this.announceEverywhere()): Promise<void> {
    const { ports } = this;
    let refusal = await announced;
    for (;;) {
      ports.checkOpen();
      if (isDataDirRejected(refusal)) throw refusal;
      try {
        return await ports.register();
      } catch (error) {
        if (!isTransient(error)) throw error;
        if (refusal !== undefined) throw refusal;
        this.logProgress(
          `the fleet has no leader yet: ${messageOf(error)}. ${reachabilityHint(ports)}`,
        );
        void requestReadmission(ports);
      }
      await ports.pause(JOIN_RETRY_MS);
      refusal = await this.announceEverywhere();
    }
  }

  /** Joins through the seeds or founds a cluster. The node has no fleet replica. */
  async joinOrFound(): Promise<void> {
    const { ports } = this;
    for (;;) {
      ports.checkOpen();
      const probe = await this.probeSeeds();
      const known = this.sameCluster(probe);
      if (known === undefined && probe.refusal !== undefined) throw probe.refusal;
      const isQuiet =
        known === undefined && ports.inviter() === undefined && !ports.isMistakenForMember();
      this.quietRounds = isQuiet ? this.quietRounds + 1 : 0;
      if (known !== undefined) {
        this.founderSince = undefined;
        if (await this.joinThrough(probe)) return this.register();
      } else if (this.mayFound(probe)) {
        await ports.found();
        return this.register();
      } else {
        this.logProgress(waitingFor(ports, probe));
        this.warnIfNoFounder(probe);
      }
      await ports.pause(JOIN_RETRY_MS);
    }
  }

  private async probeSeeds(): Promise<SeedProbe> {
    const { ports } = this;
    const probe: Omit<SeedProbe, "refusal"> = {
      members: [],
      own: [],
      preceded: [],
      silent: [],
      returning: [],
      answered: new Map(),
      absent: [],
    };
    let refusal: RaftKVError | undefined;
    await forEachSeed(ports, async (address, seed) => {
      try {
        const { node, cluster, returns } = await ports.status(address, ports.callTime);
        probe.answered.set(seed, (probe.answered.get(seed) ?? new Set<number>()).add(node));
        if (node === ports.node) probe.own.push(seed);
        else if (cluster !== 0) probe.members.push({ seed: address, cluster });
        else if (returns) probe.returning.push(address);
        else if (node < ports.node) probe.preceded.push(seed);
      } catch (error) {
        if (isMismatch(error)) refusal = error;
        if (address === seed) {
          probe.silent.push(seed);
          this.logSeedError(seed, messageOf(error));
        } else probe.absent.push({ seed, address });
      }
    });
    // A stable order lets repeated log messages be deduplicated.
    probe.silent.sort();
    probe.returning.sort();
    if (probe.members.length + probe.returning.length === 0) {
      probe.members.push(...(await this.askInviter()));
    }
    return { ...probe, refusal };
  }

  /** An inviter stands in for the seeds while none of them has a cluster. */
  private async askInviter(): Promise<SeedProbe["members"]> {
    const { ports } = this;
    const seed = ports.inviter();
    if (seed === undefined) return [];
    const status = await ports.status(seed, ports.callTime).catch(() => undefined);
    return status?.cluster ? [{ seed, cluster: status.cluster }] : [];
  }

  /** The cluster id that the seeds agree on, if any. */
  private sameCluster(probe: SeedProbe): number | undefined {
    const clusters = new Set(probe.members.map(({ cluster }) => cluster));
    const own = this.ports.cluster();
    if (own !== 0) clusters.add(own);
    if (clusters.size > 1) {
      throw new RaftKVError(
        "CLUSTER_MISMATCH",
        `the seeds ${this.ports.seeds.join(", ")} and this data directory belong to different ` +
          "clusters; use seeds of a single cluster, or an empty directory to join another",
      );
    }
    return probe.members[0]?.cluster;
  }

  private mayFound(probe: SeedProbe): boolean {
    const { ports } = this;
    const first = foundingSeed(ports.seeds);
    const isNew = ports.cluster() === 0 && probe.silent.length + probe.returning.length === 0;
    const isFounder =
      ports.seeds.length === 0 || (probe.own.includes(first) && !probe.preceded.includes(first));
    if (!isNew || !isFounder || missingNodes(ports, probe) !== undefined) {
      this.founderSince = undefined;
      return false;
    }
    this.founderSince ??= ports.elapsed();
    // Only the pauses between rounds count, because a stalled process hears no invitations.
    if ((this.quietRounds - 1) * JOIN_RETRY_MS < 2 * ports.invitationInterval) return false;
    return ports.behind(first).length === 0 || ports.elapsed() - this.founderSince >= BOOTSTRAP_MS;
  }

  /** Requests admission from each member in turn. Returns false if the caller should retry. */
  private async joinThrough(probe: SeedProbe): Promise<boolean> {
    const { ports } = this;
    for (const { seed } of probe.members) {
      try {
        const { cluster } = await ports.requestAdmission(seed, ports.callTime * 4);
        await ports.setCluster(cluster);
        if (await ports.awaitFleet(ports.callTime * 4)) return true;
        this.logProgress(`the cluster of ${seed} knows this node; waiting for the fleet's leader`);
        return false;
      } catch (error) {
        // `CLOSED` may refer to the seed rather than to this node.
        if (!isTransient(error) && !isClosed(error)) throw error;
        this.logProgress(`${seed} could not admit this node yet: ${messageOf(error)}`);
      }
    }
    return false;
  }

  /** Announces this node's address to every seed. Returns a permanent rejection, if any. */
  private async announceEverywhere(): Promise<RaftKVError | undefined> {
    const { ports } = this;
    let refusal: RaftKVError | undefined;
    const one = (seed: string) =>
      ports.announce(seed, ports.callTime).catch((error: unknown) => {
        if (isMismatch(error)) refusal = error;
      });
    await forEachSeed(ports, one);
    return refusal;
  }

  /** Only a node that is among its own seeds may found. If no node is, all would wait forever. */
  private warnIfNoFounder({ own, silent, returning }: SeedProbe): void {
    const { ports } = this;
    const mayEnd = ports.seeds.length === 0 || own.length + silent.length + returning.length > 0;
    if (ports.cluster() !== 0 || mayEnd) {
      this.noFounderSince = undefined;
      return;
    }
    const now = ports.elapsed();
    this.noFounderSince ??= now;
    if (this.warned || now - this.noFounderSince < BOOTSTRAP_MS) return;
    this.warned = true;
    ports.warn(
      `the seeds ${ports.seeds.join(", ")} answer, and none of them starts a cluster: add this ` +
        `node's own address ${ports.address} to its seeds, and use the same list on all nodes`,
    );
  }

  /**
   * Logs a seed's error once, after a long wait. A mistyped name would otherwise look like a node
   * that has not started yet.
   */
  private logSeedError(seed: string, reason: string): void {
    if (this.ports.elapsed() - this.since < JOIN_WARNING_MS || this.explained.has(seed)) return;
    this.explained.add(seed);
    this.ports.say("warn", `the seed ${seed} does not answer: ${reason}`);
  }

  /** Logs a new message immediately, and rate-limits repetitions. */
  private logProgress(message: string): void {
    const now = this.ports.elapsed();
    if (message === this.lastMessage && now - this.loggedAt < JOIN_WARNING_MS) return;
    this.lastMessage = message;
    this.loggedAt = now;
    this.ports.say(now - this.since < JOIN_WARNING_MS ? "info" : "warn", message);
  }
}

/** Describes the nodes that must still answer before a cluster is founded, if any. */
function missingNodes(ports: JoinPorts, { own, answered, absent }: SeedProbe): string | undefined {
  const { bootstrapExpect } = ports;
  if (ports.seeds.length === 0) return undefined;
  const isShared = (seed: string) => (answered.get(seed)?.size ?? 0) > 1;
  const mayBeShared = ports.seeds.some(isShared) || own.some((seed) => !isOwnName(ports, seed));
  const expected = bootstrapExpect ?? (mayBeShared ? SHARED_NAME_EXPECT : 1);
  const found = new Set([...answered.values()].flatMap((nodes) => [...nodes])).size;
  if (found < expected) return `only ${found} of ${expected} expected nodes answer at the seeds`;
  // A single host may have other addresses on which its node does not listen.
  const down = absent.filter(({ seed }) => isShared(seed)).map(({ address }) => address);
  if (bootstrapExpect !== undefined || down.length === 0) return undefined;
  return `the seeds also list ${down.sort().join(", ")}, where no node answers`;
}

function isOwnName({ address, ownHosts }: JoinPorts, seed: string): boolean {
  const host = splitAddress(seed).host.toLowerCase();
  return seed === address || isIP(host) !== 0 || ownHosts.some((own) => own.toLowerCase() === host);
}

function waitingFor(ports: JoinPorts, probe: SeedProbe): string {
  const { own, silent, returning } = probe;
  const { seeds } = ports;
  const inviter = ports.inviter();
  if (inviter !== undefined) return `waiting to join the running cluster of ${inviter}`;
  if (ports.isMistakenForMember())
    return "a running cluster has a member at this address: waiting for its invitation";
  if (silent.length > 0) return `waiting for the seeds ${silent.join(", ")} to answer`;
  if (returning.length > 0) {
    return `waiting for the seeds ${returning.join(", ")} to rejoin their cluster`;
  }
  if (ports.cluster() !== 0) return "no seed is in this node's cluster: waiting for a node that is";
  const missing = own.length > 0 ? missingNodes(ports, probe) : undefined;
  if (missing !== undefined) {
    return (
      `not starting a new cluster, because the members of an existing one may be down: ${missing}. ` +
      "If the cluster is new, set bootstrapExpect (RAFT_KV_BOOTSTRAP_EXPECT) to its number of nodes"
    );
  }
  if (seeds.length === 0) return "starting a new cluster, unless a running one calls this address";
  const first = foundingSeed(seeds);
  if (own.length > 0) return `waiting for ${first}, the first of the seeds, to start the cluster`;
  return (
    `none of the seeds ${seeds.join(", ")} has a cluster yet, and this node is not one of them; ` +
    "waiting for them to start one"
  );
}

/** A node that the leader cannot dial sees the same symptoms as a lost quorum. */
function reachabilityHint({ address }: JoinPorts): string {
  const where =
    address === ""
      ? ": it lacks the option listen"
      : ` at ${address} (the options advertise and listen)`;
  return `If the other nodes are healthy, they may be unable to reach this one${where}`;
}

/** Whether a peer refused this node for good. */
export function isMismatch(error: unknown): error is RaftKVError {
  return error instanceof RaftKVError && error.code === "CLUSTER_MISMATCH";
}

function isClosed(error: unknown): boolean {
  return error instanceof RaftKVError && error.code === "CLOSED";
}
