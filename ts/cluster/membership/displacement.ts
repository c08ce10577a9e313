/** Stops a cluster that was founded at the seed address of an older one that still serves. */
import { readFileSync } from "node:fs";
import { dirname } from "node:path";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { ADDRESS_LENGTH_MAX } from "../../base/limits.ts";
import { shareable } from "../../base/redaction.ts";
import { NodeRpc, type RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { DISPLACED } from "../../config/logging/engine-errors.ts";
import type { NodeSettings } from "../../config/options/node-options.ts";
import { makePrivateFolder, replaceFile } from "../../config/options/private-files.ts";
import type { EngineOpener } from "../../replica/addon/engine.ts";
import type { NodeContext } from "../node-context.ts";
import { isBoundedString } from "../placement/admission.ts";
import type { FleetNode } from "../placement/state.ts";
import { seedRpcTimeout } from "./joining.ts";
import { peerTlsConfig } from "./peer-security.ts";

/** From a member of the older cluster to the node at its seed address. */
const CLAIM_CALL = "claimSeed";
/** From the founder of the newer cluster to its other members. */
const DISPLACED_CALL = "displaced";

/** On a founder: the cluster's id, and when it was founded as Unix time in milliseconds. */
const FOUNDED_FILE = "shared/founded";
/** Holds the address of a member of the older cluster. The directory does not open while it exists. */
const DISPLACED_FILE = "shared/displaced";

const CLAIM_BACKOFF = new Backoff(1_000, 60_000);

/** Dependencies of `Displacement`. */
export interface DisplacementContext {
  /** This node's address. */
  address(): string | null;
  /** Whether a node of this cluster, or an empty one, has answered at a seed in this run. */
  hasAnswered(seed: string): boolean;
  /** Reads the fleet's nodes linearizably, so it fails without a quorum. */
  latestNodes(): Promise<readonly FleetNode[]>;
  readonly openEngine: EngineOpener;
}

/**
 * An empty node that hears from no member cannot tell a first start from a replacement, and founds
 * a second cluster. Once the first reaches that address again, it claims it, and the second stops
 * with its data intact.
 *
 * A stray node must never stop a cluster, so a claim needs all of these:
 * - The claimant's cluster has a quorum, and has had a member at that address.
 * - The node at that address has founded its own cluster.
 * - It did so after a member of the claimant's cluster had joined, so no two stop each other.
 */
export class Displacement {
  private readonly core: NodeContext;
  private readonly context: DisplacementContext;
  /** The contents of `FOUNDED_FILE`, which a diskless node has only here. */
  private founding: string | undefined;
  private claims = 0;
  private nextClaimAt = 0;
  private readonly stopped = Promise.withResolvers<RaftKVError>();
  /** The calls that tell the other members. Set once this node is displaced. */
  private relays: readonly Promise<unknown>[] | undefined;

  constructor(core: NodeContext, context: DisplacementContext) {
    this.core = core;
    this.context = context;
    core.calls.handle(CLAIM_CALL, (claim) => this.receiveClaim(claim), { fromAnyone: true });
    core.calls.handle(DISPLACED_CALL, ({ address }) => this.displace(address, []));
  }

  /** Resolves to the reason once this node must stop. */
  get displaced(): Promise<RaftKVError> {
    return this.stopped.promise;
  }

  /** Resolves when the other members know of the displacement, or are unreachable. */
  async relayed(): Promise<void> {
    await Promise.all(this.relays ?? []);
  }

  /** Records that this node is founding a cluster at an address that another may know. */
  recordFounding(cluster: number): void {
    this.founding = `${cluster} ${Date.now()}`;
    this.write(FOUNDED_FILE, this.founding);
  }

  /** Claims a seed address at which another cluster answers, unless it did so recently. Never rejects. */
  async claim(seed: string): Promise<void> {
    if (performance.now() < this.nextClaimAt) return;
    this.nextClaimAt = Number.POSITIVE_INFINITY;
    try {
      const { context, core } = this;
      const nodes = await context.latestNodes();
      if (!context.hasAnswered(seed) && !nodes.some(({ address }) => address === seed)) return;
      const existedAt = Math.min(...nodes.map(({ since }) => since));
      const claim = { type: CLAIM_CALL, address: context.address(), existedAt };
      await callWithoutCluster(context.openEngine, core.settings, seed, claim);
    } catch (error) {
      this.core.log("info", `could not claim the seed ${seed}: ${messageOf(error)}`);
    } finally {
      this.nextClaimAt = performance.now() + CLAIM_BACKOFF.delayMs(this.claims++);
    }
  }

  /** Ends the backoff, because the other cluster has left the seed address. */
  seedIsFree(): void {
    this.claims = 0;
    if (Number.isFinite(this.nextClaimAt)) this.nextClaimAt = 0;
  }

  private receiveClaim({ address, existedAt }: RpcMessage): void {
    const { settings, engine, fleet, nodeId } = this.core;
    const [cluster, foundedAt] = (this.founding ?? read(settings, FOUNDED_FILE) ?? "").split(" ");
    if (cluster !== String(engine.identity().cluster)) return;
    if (typeof existedAt !== "number" || !(existedAt < Number(foundedAt))) return;
    const others = [...fleet.nodes.keys()].filter((node) => node !== nodeId);
    this.displace(address, others);
  }

  private displace(address: unknown, others: readonly number[]): void {
    if (this.relays !== undefined || !isBoundedString(address, ADDRESS_LENGTH_MAX)) return;
    const { core } = this;
    this.write(DISPLACED_FILE, address);
    const message = { type: DISPLACED_CALL, address };
    const timeoutMs = seedRpcTimeout(core.settings);
    this.relays = others.map((node) => core.calls.call(node, message, timeoutMs).catch(() => {}));
    const error = displacedError(core.settings, address);
    core.log("error", error.message);
    core.events.emit("warning", error);
    this.stopped.resolve(error);
  }

  private write(file: string, text: string): void {
    const { dataDir } = this.core.settings;
    if (dataDir === ":memory:") return;
    try {
      makePrivateFolder(dirname(`${dataDir}/${file}`));
      replaceFile(`${dataDir}/${file}`, text);
    } catch (error) {
      this.core.log("warn", `could not write ${dataDir}/${file}: ${messageOf(error)}`);
    }
  }
}

/** @throws `CLUSTER_MISMATCH` if the data directory's cluster has been displaced */
export function checkNotDisplaced(settings: NodeSettings): void {
  const address = read(settings, DISPLACED_FILE);
  if (address !== undefined) throw displacedError(settings, address);
}

function displacedError({ dataDir }: NodeSettings, address: string): RaftKVError {
  const remedy =
    dataDir === ":memory:"
      ? "Start it again to join that cluster"
      : "Start it with an empty data directory to join that cluster. To save what was written " +
        `here, or to keep this cluster instead, delete ${dataDir}/${DISPLACED_FILE}: see ` +
        '"Two clusters" in docs/operations/cluster.md';
  const message =
    "this node has stopped, because its cluster was founded by mistake: an empty node replaced " +
    `a seed of the older cluster at ${address}, whose data it lacks. ${remedy}`;
  return shareable(new RaftKVError("CLUSTER_MISMATCH", message, { cause: DISPLACED }));
}

function read({ dataDir }: NodeSettings, file: string): string | undefined {
  if (dataDir === ":memory:") return undefined;
  try {
    return readFileSync(`${dataDir}/${file}`, "utf8");
  } catch {
    // The engine reports a failing disk.
    return undefined;
  }
}

/** Two clusters refuse each other's connections, but both accept a node that has none. */
async function callWithoutCluster(
  openEngine: EngineOpener,
  settings: NodeSettings,
  address: string,
  message: RpcMessage,
): Promise<void> {
  const engine = await openEngine({ ...settings, dataDir: ":memory:" }, () => {});
  try {
    // Only a client can dial without listening.
    await engine.listen({ listen: "127.0.0.1:0", ...(await peerTlsConfig(settings)) });
    await new NodeRpc(engine).callAddress(address, message, seedRpcTimeout(settings));
  } finally {
    await engine.close();
  }
}
