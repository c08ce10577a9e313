/** An in-process cluster with fault injection, for application tests. */

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { MovedShard, ShardInformation } from "../../../admin/types.ts";
import { RaftKVError } from "../../../base/errors.ts";
import { checkArguments, describeInput, noSuchName } from "../../../base/validation.ts";
import { CLEANUP, guardArguments, throws } from "../../../calls/argument-guards.ts";
import { checkZone } from "../../../config/options/checks.ts";
import { TestClock } from "./clock.ts";
import {
  ClusterNode,
  type NodeWith,
  type Release,
  type TestNode,
  unknownNodeError,
} from "./node.ts";
import { type ClusterSettings, resolveClusterOptions, type TestClusterOptions } from "./options.ts";
import { Partitions } from "./partitions.ts";
import { freeAddresses } from "./ports.ts";
import { type Look, waitUntil, withTimeLimit } from "./waiting.ts";

/** Attempts to start with new ports when one turns out to be in use. */
const PORT_ATTEMPTS = 4;
/** The number of initial nodes that act as seeds. */
const SEEDS_MAX = 3;

/** The `app` of a node that runs the named release. */
export type AppOf<Node extends TestNode, Name> = (Node & { readonly release: Name })["app"];

/** Real nodes in this process, with loopback sockets and logs in temporary directories. */
export class TestCluster<out Node extends TestNode = TestNode> implements AsyncDisposable {
  private readonly members: ClusterNode[] = [];
  private readonly settings: ClusterSettings;
  private readonly folder: string;
  private readonly partitions = new Partitions();
  private readonly clock = new TestClock();
  /** The release that an added node runs. */
  private release: string;
  private closing: Promise<void> | undefined;

  /** @internal Created by `createTestCluster`. */
  constructor(settings: ClusterSettings, folder: string) {
    this.settings = settings;
    this.folder = folder;
    this.release = settings.releases.keys().next().value as string;
  }

  /** All nodes in creation order, running or not. */
  get nodes(): readonly Node[] {
    return this.members as readonly TestNode[] as readonly Node[];
  }

  /** The current value of `context.now`, in Unix milliseconds. */
  get now(): number {
    return this.clock.now;
  }

  /**
   * Immediately advances `context.now` on all nodes. The clock keeps running from the new time.
   * Schedules, delayed jobs and alarms that have become due start at once.
   *
   * `context.now` ignores a faked `Date` in a test cluster. A frozen `Date` can delay automatic
   * splits and merges, but not `split` or `merge`.
   *
   * @param milliseconds - A non-negative whole number.
   * @throws `INVALID_ARGUMENT` for any other value.
   */
  advanceTime(milliseconds: number): void {
    this.checkOpen();
    this.clock.advance(milliseconds);
  }

  /** @internal Starts the initial nodes concurrently. */
  async open(): Promise<void> {
    const addresses = await freeAddresses(this.settings.nodes);
    for (const address of addresses) this.add(address, addresses.slice(0, SEEDS_MAX));
    await Promise.all(this.members.map((node) => node.start()));
    await Promise.all(this.members.map((node) => this.startApp(node)));
  }

  /**
   * Simulates a crash. The node disconnects without transferring leadership or flushing pending
   * writes, and its calls reject with `CLOSED`. Acknowledged writes remain in its directory.
   *
   * @param node - One of `nodes`.
   * @throws `INVALID_ARGUMENT` if the node is not in this cluster.
   */
  async kill(node: TestNode): Promise<void> {
    await this.checkNode(node).kill();
  }

  /**
   * Restarts a node on its data directory, closing it first if it is running. The node waits
   * indefinitely for a quorum, so restart nodes concurrently if the majority is down.
   *
   * @param node - One of `nodes`.
   * @throws `INVALID_ARGUMENT` if the node is not in this cluster.
   */
  async restart(node: TestNode): Promise<void> {
    const own = this.checkNode(node);
    await own.close();
    await this.launch(own);
  }

  /**
   * Restarts a node with a release, as `restart` does, but like a new process: the node gets a new
   * `kv` and `fleet`, and its former handles stay closed. If the startup code throws, the node stops.
   *
   * @param node - One of `nodes`.
   * @param release - A name in the `releases` option.
   * @returns The node's new `app`.
   * @throws `INVALID_ARGUMENT` for an unknown node or release, and the errors of the startup code.
   */
  async deploy<Name extends Node["release"]>(
    node: TestNode,
    release: Name,
  ): Promise<AppOf<Node, Name>> {
    const own = this.checkNode(node);
    this.checkRelease(release);
    await own.close();
    own.install(release);
    try {
      await this.launch(own);
    } catch (error) {
      await own.close();
      throw error;
    }
    return own.app as AppOf<Node, Name>;
  }

  /**
   * Performs a rolling deployment, or a rollback. It deploys the release to all stopped nodes, and
   * then to one node at a time that runs another, and waits for `settled` after each step.
   *
   * @param release - A name in the `releases` option.
   * @returns The `app` of each of `nodes`.
   * @throws As `deploy` and `settled`. The remaining nodes then keep their release.
   */
  async rollOut<Name extends Node["release"]>(release: Name): Promise<AppOf<Node, Name>[]> {
    this.checkOpen();
    this.release = this.checkRelease(release);
    const stopped = this.members.filter((node) => !node.running);
    await Promise.all(stopped.map((node) => this.deploy(node, release)));
    await this.settled();
    for (const node of this.members.filter((it) => it.release !== release)) {
      await this.deploy(node, release);
      await this.settled();
    }
    return this.members.map((node) => node.app as AppOf<Node, Name>);
  }

  /**
   * Adds and starts a node, with the release of the last `rollOut` or else the first one.
   *
   * @param zone - Its zone. Default: the next one according to the `zones` option.
   * @returns The running node.
   * @throws `INVALID_ZONE` if the zone is invalid.
   */
  async addNode(zone?: string): Promise<Node> {
    this.checkOpen();
    if (zone != null) checkZone(zone);
    const [address] = (await freeAddresses(1)) as [string];
    const seeds = this.members.map((member) => member.address);
    const node = this.add(address, seeds, zone);
    await this.launch(node);
    return node as TestNode as Node;
  }

  /**
   * Partitions the network, replacing all earlier partitions and blocks. Connections between sides
   * close immediately. A partition survives restarts, so `restart` may not resolve until `heal`.
   *
   * @param sides - Two or more disjoint lists of nodes. Unlisted nodes still reach all others.
   * @throws `INVALID_ARGUMENT` if the sides are invalid.
   */
  partition(...sides: readonly (readonly TestNode[])[]): void {
    const checked = sides.map((side) => this.checkSide(side));
    const all = checked.flat();
    if (checked.length < 2 || new Set(all).size !== all.length) {
      const message = "partition needs two or more disjoint sides, such as [a], [b, c]";
      throw new RaftKVError("INVALID_ARGUMENT", message);
    }
    this.partitions.clear();
    for (const side of checked) {
      this.partitions.block(
        side,
        all.filter((node) => !side.includes(node)),
      );
    }
    this.partitions.apply(this.members);
  }

  /**
   * Blocks connections in one direction, like a firewall, in addition to existing partitions.
   * Requests in the other direction still arrive and are answered.
   *
   * @param from - The nodes whose outgoing connections are blocked.
   * @param to - The nodes that they can no longer reach.
   * @throws `INVALID_ARGUMENT` unless both are arrays of this cluster's nodes.
   */
  block(from: readonly TestNode[], to: readonly TestNode[]): void {
    this.partitions.block(this.checkSide(from), this.checkSide(to));
    this.partitions.apply(this.members);
  }

  /** Removes all partitions and blocks. */
  heal(): void {
    if ([arguments[0]].flat()[0] instanceof ClusterNode) {
      const message = "heal() restores all links: call partition() to keep some of them cut";
      throw new RaftKVError("INVALID_ARGUMENT", message);
    }
    this.checkOpen();
    this.partitions.clear();
    this.partitions.apply(this.members);
  }

  /**
   * Splits a shard and waits for completion. A policy with thresholds keeps resharding too; use one
   * with only `maxShards` to leave the test in control.
   *
   * @param keyspace - The keyspace's name.
   * @param shard - The shard's name. Default: the one with the most keys.
   * @returns The names of the source shard and the new shard.
   * @throws `TIMEOUT` after the cluster's `timeout`, and the errors of `admin.split`.
   */
  async split(keyspace: string, shard?: string): Promise<MovedShard> {
    return this.reshard(keyspace, shard, "split", (shards) =>
      shards.reduce((most, one) => (one.keys > most.keys ? one : most)),
    );
  }

  /**
   * Merges a shard into its left neighbour and waits for completion.
   *
   * @param keyspace - The keyspace's name.
   * @param shard - The shard's name. Default: the last shard.
   * @returns The names of the source and target shards.
   * @throws `TIMEOUT` after the cluster's `timeout`, and the errors of `admin.merge`.
   */
  async merge(keyspace: string, shard?: string): Promise<MovedShard> {
    return this.reshard(keyspace, shard, "merge", (shards) => shards.at(-1));
  }

  /**
   * Waits until a group has a running, reachable leader.
   *
   * @param group - The name of a shard or consensus group.
   * @param seenBy - The node to ask. Default: one in the largest partition.
   * @returns The leader.
   * @throws `TIMEOUT` after the cluster's `timeout`.
   */
  async leaderOf(group: string, seenBy?: TestNode): Promise<Node> {
    const asked = seenBy === undefined ? undefined : this.checkNode(seenBy);
    return this.until(`a leader of ${group}`, async () => {
      const by = asked ?? this.bestConnectedNode();
      const name = await by.fleet.whereisLeader(group);
      const reachable: readonly TestNode[] = this.reachableFrom(by);
      return this.nodes.find((node) => node.name === name && reachable.includes(node));
    });
  }

  /**
   * Waits until all running nodes reach each other, every group has a leader, and no replica or
   * leader is moving. Use it after a start, `restart` or `heal`, or after opening a keyspace.
   *
   * @throws `TIMEOUT` after the cluster's `timeout`.
   */
  async settled(): Promise<void> {
    const look = async () => {
      const running = this.members.filter((node) => node.running);
      const seen = await Promise.all(running.map((node) => this.isSettled(node, running)));
      if (running.some((node) => node.isHandingOver)) return false;
      return running.length > 0 && seen.every((settled) => settled);
    };
    await this.until("the cluster to settle", look);
  }

  /**
   * Polls until a condition holds.
   *
   * @param what - Describes the condition in the timeout error.
   * @param look - Called again while it throws or returns `undefined`, `null` or `false`.
   * @returns The first other result.
   * @throws `TIMEOUT` after the cluster's `timeout`, even if `look` hangs.
   * @throws `INVALID_ARGUMENT` if `look` is not a function.
   */
  async waitFor<T>(what: string, look: Look<T>): Promise<T> {
    if (typeof look !== "function") {
      const message = 'waitFor takes a description and a function: waitFor("a mail", () => ...)';
      throw new RaftKVError("INVALID_ARGUMENT", message);
    }
    return this.until(what, withTimeLimit(look, this.settings.timeout));
  }

  /** Stops all nodes and removes their directories. Repeated calls are harmless. */
  close(): Promise<void> {
    this.closing ??= this.end();
    return this.closing;
  }

  /** Closes the cluster, as `close` does: for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  private until<T>(what: string, look: Look<T>): Promise<T> {
    return waitUntil(what, look, this.settings.timeout);
  }

  private async end(): Promise<void> {
    try {
      // Killing is enough: no handoff is needed, and the data is discarded.
      await Promise.all(this.members.map((node) => node.kill()));
    } finally {
      await rm(this.folder, { recursive: true, force: true });
    }
  }

  private add(listen: string, seeds: readonly string[], zone?: string): ClusterNode {
    const index = this.members.length;
    const { zones, options } = this.settings;
    const defaultZone = zones.length === 0 ? `zone-${index + 1}` : zones[index % zones.length];
    const dataDir = join(this.folder, `node-${index}`);
    // Unset addresses would come from the environment and collide between the nodes.
    const admin = options.admin ?? (process.env.RAFT_KV_ADMIN_LISTEN ? { port: 0 } : undefined);
    const own = { ...options, admin, dataDir, listen, advertise: listen, seeds, shared: false };
    const { clock, release } = this;
    const node = new ClusterNode(index, zone ?? (defaultZone as string), own, clock, release);
    this.members.push(node);
    return node;
  }

  private async launch(node: ClusterNode): Promise<void> {
    this.checkOpen();
    for (let left = PORT_ATTEMPTS; ; left--) {
      try {
        await node.start();
        break;
      } catch (error) {
        if (!isAddressInUse(error) || left === 1) throw error;
        const [address] = (await freeAddresses(1)) as [string];
        node.setAddress(address);
      }
    }
    this.partitions.apply(this.members);
    await this.startApp(node);
  }

  private async startApp(node: ClusterNode): Promise<void> {
    const release = node.installed;
    const start = this.settings.releases.get(release) as Release;
    node.app = await start(node);
    node.release = release;
  }

  private async reshard(
    keyspace: string,
    shard: string | undefined,
    operation: "split" | "merge",
    choose: (shards: readonly ShardInformation[]) => ShardInformation | undefined,
  ): Promise<MovedShard> {
    let final: unknown;
    const moved = await this.until(`a ${operation} of ${shard ?? keyspace}`, async () => {
      const node = this.bestConnectedNode();
      try {
        const name = shard ?? choose(await node.kv.shards(keyspace))?.name ?? keyspace;
        return await node.fleet.admin[operation](name);
      } catch (error) {
        if (error instanceof RaftKVError && error.action === "retry") throw error;
        final = error;
        return "impossible" as const;
      }
    });
    if (moved === "impossible") throw final;
    return moved;
  }

  private async isSettled(node: ClusterNode, running: readonly ClusterNode[]): Promise<boolean> {
    const { admin } = node.fleet;
    const [nodes, groups] = await Promise.all([admin.nodes(), admin.groups()]);
    const reached = nodes.filter(
      ({ state, leads }) => (state === "active" || state === "drained") && leads !== null,
    );
    const names = new Set(reached.map(({ name }) => name));
    return (
      running.every(({ name }) => names.has(name)) && groups.every(({ state }) => state === "ok")
    );
  }

  /** Returns the running node that reaches the most others. */
  private bestConnectedNode(): ClusterNode {
    this.checkOpen();
    const running = this.members.filter((node) => node.running);
    const [most] = running.sort(
      (a, b) => this.reachableFrom(b).length - this.reachableFrom(a).length,
    );
    if (most === undefined)
      throw new RaftKVError("NOT_ACTIVE", "no node of the cluster is running");
    return most;
  }

  /** The running nodes that a node reaches and that reach it, itself included. */
  private reachableFrom(node: ClusterNode): ClusterNode[] {
    const { partitions } = this;
    const reach = (other: ClusterNode) =>
      partitions.reaches(node, other) && partitions.reaches(other, node);
    return this.members.filter((other) => other.running && reach(other));
  }

  private checkNode(node: TestNode): ClusterNode {
    this.checkOpen();
    const own = this.members.find((member) => member === node);
    if (own === undefined) throw unknownNodeError("a node");
    return own;
  }

  private checkRelease(name: string): string {
    const { releases } = this.settings;
    if (releases.has(name)) return name;
    const message =
      typeof name === "string"
        ? noSuchName("release", name, [...releases.keys()])
        : `a release is given by its name in the releases option, not ${describeInput(name)}`;
    throw new RaftKVError("INVALID_ARGUMENT", message);
  }

  private checkSide(nodes: readonly TestNode[]): ClusterNode[] {
    if (!Array.isArray(nodes)) throw unknownNodeError("a side must be an array, and each element");
    return nodes.map((node) => this.checkNode(node));
  }

  private checkOpen(): void {
    if (this.closing !== undefined) throw new RaftKVError("CLOSED", "the test cluster is closed");
  }
}

guardArguments(TestCluster, "cluster", {
  advanceTime: { takes: "milliseconds", fails: throws },
  kill: { takes: "node", remedy: "Call it once for each node." },
  restart: { takes: "node", remedy: "Call it once for each node." },
  deploy: { takes: "node, release", remedy: "Call it once for each node." },
  rollOut: { takes: "release", remedy: "Use deploy() for a single node." },
  addNode: { takes: "zone", remedy: "Set node options in createTestCluster()." },
  block: { takes: "from, to", fails: throws },
  heal: { takes: "", isCleanup: true, fails: throws },
  split: "keyspace, shard",
  merge: "keyspace, shard",
  leaderOf: "group, seenBy",
  settled: "",
  waitFor: { takes: "what, look", remedy: "Set the timeout in createTestCluster()." },
  close: CLEANUP,
});

/**
 * Starts a cluster of real nodes in this process.
 *
 * @param options - The number of nodes, their options, and the startup code of one or more releases.
 * @returns The cluster, once all nodes are serving.
 * @throws `INVALID_OPTION` or `INVALID_ZONE` for invalid options, and the errors of `start`.
 * @example
 * ```ts
 * await using cluster = await createTestCluster({
 *   start: ({ kv }) => openCounters("visits", { kv }),
 * });
 * await cluster.kill(await cluster.leaderOf("visits_0"));
 * ```
 */
export async function createTestCluster<App = unknown, Apps = Record<string, App>>(
  options: TestClusterOptions<App, Apps> = {},
): Promise<TestCluster<NodeWith<Apps>>> {
  checkArguments(arguments, "createTestCluster(options)");
  const settings = resolveClusterOptions(options);
  for (let left = PORT_ATTEMPTS; ; left--) {
    const folder = await mkdtemp(join(tmpdir(), "raft-kv-testing-"));
    const cluster = new TestCluster<NodeWith<Apps>>(settings, folder);
    try {
      await cluster.open();
      return cluster;
    } catch (error) {
      await cluster.close();
      if (!isAddressInUse(error) || left === 1) throw error;
    }
  }
}

function isAddressInUse(error: unknown): boolean {
  return error instanceof RaftKVError && error.code === "ADDRESS_IN_USE";
}
