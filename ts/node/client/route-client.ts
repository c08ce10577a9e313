/** The client's side of routing: finds members and fetches routes from them. */

import { type ErrorCode, isMemberUnavailable, RaftKVError } from "../../base/errors.ts";
import { Backoff } from "../../base/flow/backoff.ts";
import { Deadline, ENDED, withinDeadline } from "../../base/flow/deadline.ts";
import { retryUntil } from "../../base/flow/retry.ts";
import { shareable } from "../../base/redaction.ts";
import { asError, type CallSettings } from "../../calls/call.ts";
import type { AddressReply, RpcMessage } from "../../calls/rpc/node-rpc.ts";
import { forEachSeed } from "../../cluster/membership/joining.ts";
import type { Core } from "../core/core.ts";
import type { MetadataSource } from "../core/metadata-feed.ts";
import type { LocalKeyspaces } from "../keyspaces/local-keyspaces.ts";
import {
  PROBE_CALL,
  ROUTES_CALL,
  ROUTES_CHANGED_CALL,
  type RoutesLookup,
  type RoutesReply,
  type RoutesVersion,
} from "./route-server.ts";

/** Time that one member gets to answer before the next is asked. */
const MEMBER_TIMEOUT_MS = 2_000;
const RETRY_BACKOFF = new Backoff(25, 500);

/** Errors that mean that a seed has rejected this client's configuration. */
const REJECTIONS: ReadonlySet<ErrorCode> = new Set(["INVALID_OPTION", "CLUSTER_MISMATCH"]);

/**
 * Keeps a client's copy of the routes current. It asks the members that it knows in rotation, so
 * that a partitioned one cannot keep it out of date, and returns to the seeds if none answers.
 */
export class RouteClient implements MetadataSource {
  /** Not final: the members that accept this client may only be down. */
  mismatch: RaftKVError | undefined;
  private readonly core: Core;
  private readonly keyspaces: LocalKeyspaces;
  private readonly known: { fleet?: RoutesVersion; directory?: RoutesVersion } = {};
  /** Starts at random, which spreads clients over the members. */
  private rotation = Math.floor(Math.random() * 2 ** 16);

  constructor(core: Core, keyspaces: LocalKeyspaces) {
    this.core = core;
    this.keyspaces = keyspaces;
    core.calls.handle(ROUTES_CHANGED_CALL, () => core.feed?.outdated());
  }

  /**
   * Fetches the first routes, retrying while the seeds are unreachable or starting.
   *
   * @throws `NO_LEADER` or `OVERLOADED` after the timeout; a seed's rejection immediately.
   */
  async connect(timeoutMs: number): Promise<void> {
    let failure = unreachableError(this.core.settings.seeds.map((seed) => `${seed}: no reply`));
    const attempt = () =>
      this.fetchFromSeeds().catch((error: unknown) => {
        failure = asError(error);
        throw failure;
      });
    const connecting = this.retry(attempt, timeoutMs);
    if ((await withinDeadline(connecting, timeoutMs)) === ENDED) throw failure;
  }

  async refresh(): Promise<void> {
    // An outage is reported by the calls that fail because of it.
    await this.fetch().catch(() => undefined);
  }

  syncDirectory(_call: CallSettings, keyspace?: string): Promise<number> {
    return this.fetch({ find: keyspace ?? null });
  }

  /** Fetches the routes from a responsive member, and returns its id. @throws `NO_LEADER` */
  async fetch(wanted: RoutesLookup = {}): Promise<number> {
    for (const member of this.members()) {
      try {
        await this.fetchFrom(member, wanted);
        return member;
      } catch {
        this.core.checkOpen();
      }
    }
    return this.fetchFromSeeds();
  }

  /** Makes the routes at least as new as one member's. */
  async fetchFrom(member: number, wanted: RoutesLookup = {}): Promise<void> {
    const { core, keyspaces, known } = this;
    const sent = { ...known };
    const request: RpcMessage = {
      type: ROUTES_CALL,
      ...sent,
      ...wanted,
      process: core.reporter?.process,
    };
    const reply = await core.calls.call(member, request, MEMBER_TIMEOUT_MS).catch(ifStarting);
    core.checkOpen();
    this.mismatch = undefined;
    const { fleet, directory, role } = reply as RoutesReply;
    core.role = role;
    // The reply is relative to contents that a concurrent request has replaced.
    const isReplaced = (part: keyof typeof known) => known[part]?.digest !== sent[part]?.digest;
    if (isReplaced("fleet") || isReplaced("directory")) return this.fetchFrom(member);
    if (fleet?.image) core.readFleet(fleet.image);
    if (fleet) known.fleet = fleet.version;
    if (directory?.image) keyspaces.readDirectory(directory.image);
    if (directory) known.directory = directory.version;
    core.client.leaderAppeared();
  }

  /** The known members in the order in which to ask them: rotating, with unreachable ones last. */
  private members(): number[] {
    const { fleet, controller } = this.core;
    const ids = [...fleet.nodes.keys()];
    ids.push(...ids.splice(0, this.rotation++ % ids.length));
    const rank = (id: number) => (controller.isReachable(id) ? 0 : 1);
    return ids.sort((a, b) => rank(a) - rank(b));
  }

  /** Repeats an idempotent operation, with jittered backoff, while members are unavailable. */
  retry<T>(attempt: () => Promise<T>, timeoutMs: number): Promise<T> {
    const delayMs = (retries: number) => RETRY_BACKOFF.delayMs(retries) * (0.5 + Math.random() / 2);
    return retryUntil(new Deadline(timeoutMs), delayMs, attempt, (thrown) => {
      this.core.checkOpen();
      const error = asError(thrown);
      return isMemberUnavailable(error) || error.code === "OVERLOADED";
    });
  }

  private async fetchFromSeeds(): Promise<number> {
    const { core } = this;
    const { node, cluster, address } = await this.probeSeeds().catch((error) => {
      throw this.explain(asError(error));
    });
    core.checkOpen();
    // From here on, the engine rejects members of any other cluster.
    if (core.engine.identity().cluster === 0) await core.engine.setCluster(cluster);
    core.engine.setNodeAddress(node, address);
    try {
      await this.fetchFrom(node);
      return node;
    } catch (cause) {
      core.checkOpen();
      if (asError(cause).code === "CLUSTER_MISMATCH") throw cause;
      if (!core.fleet.nodes.has(node)) core.engine.forgetNode(node);
      const message =
        `a seed answered, but not at the address that it advertises (${address}): ` +
        "set the member's advertise option to an address that clients can reach";
      throw new RaftKVError("NO_LEADER", message, { cause, outcome: "not applied" });
    }
  }

  /** Once connected, a rejection by the seeds means a rebuilt cluster or retired credentials. */
  private explain(cause: RaftKVError): RaftKVError {
    const { core } = this;
    const { code } = cause;
    if (!REJECTIONS.has(code) || core.fleet.nodes.size === 0) return cause;
    if (this.mismatch?.code === code) return this.mismatch;
    const problem =
      code === "CLUSTER_MISMATCH"
        ? "this client's cluster is gone, and its seeds now belong to another, as after a rebuild"
        : "the members no longer accept this client's secret or certificate, as after a rotation";
    const message = `${problem}. Close the client and call connect() again (${cause.message})`;
    this.mismatch = shareable(new RaftKVError(code, message, { cause }));
    core.emitWarning(this.mismatch);
    core.client.leaderAppeared();
    return this.mismatch;
  }

  /** Calls all seeds concurrently, and returns the first reply. */
  private probeSeeds(): Promise<AddressReply> {
    const { calls, engine, settings } = this.core;
    const failures = new Map<string, RaftKVError>();
    let isAnswered = false;
    const seeds = {
      seeds: settings.seeds,
      behind: (seed: string) => (isAnswered ? [] : engine.resolvedAddresses(seed)),
    };
    return new Promise((resolve, reject) => {
      const probe = async (address: string) => {
        try {
          const reply = calls.callAddress(address, { type: PROBE_CALL }, MEMBER_TIMEOUT_MS);
          resolve(await reply.catch(ifStarting));
          isAnswered = true;
        } catch (error) {
          failures.set(address, asError(error));
        }
      };
      forEachSeed(seeds, probe).then(() => reject(seedsError(failures)), reject);
    });
  }
}

/** A member rejects clients' calls as unknown until `RaftKV.init` has registered the handlers. */
function ifStarting(cause: unknown): never {
  if (asError(cause).code !== "INVALID_ARGUMENT") throw cause;
  const message = "the member is still starting, or has not called RaftKV.init()";
  throw new RaftKVError("NO_LEADER", message, { cause, outcome: "not applied" });
}

/** The most specific explanation of why no seed accepted the client. */
function seedsError(failures: ReadonlyMap<string, RaftKVError>): RaftKVError {
  const errors = [...failures.values()];
  return (
    errors.find(({ code }) => REJECTIONS.has(code)) ??
    errors.find(({ code }) => code === "OVERLOADED") ??
    unreachableError(Array.from(failures, ([seed, { message }]) => `${seed}: ${message}`))
  );
}

function unreachableError(reasons: readonly string[]): RaftKVError {
  const message =
    "no member of the cluster is reachable. Check that the members are running and that seeds " +
    `lists their listen addresses (${reasons.join("; ")})`;
  return new RaftKVError("NO_LEADER", message, { outcome: "not applied" });
}
