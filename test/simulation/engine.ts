/** The simulated replacement for the native engine. */
import { RaftKVError } from "../../ts/base/errors.ts";
import type {
  AddressResponse,
  EngineStatistics,
  GroupStatus,
  Identity,
  KeyHash,
  ListenOptions,
  MemberAddress,
  NativeEngine,
  StoredGroup,
} from "../../ts/replica/addon/engine.ts";
import { COMMAND_REFUSAL } from "../../ts/replica/addon/frames.ts";
import { createStandaloneShard } from "../../ts/replica/addon/standalone-shard.ts";
import { events } from "../unit/replica/host/support.ts";
import type { OpenGroup } from "./engine-core.ts";
import { CommandLogForwarder, type Forwarder } from "./forwarder.ts";
import { eventFrames, recordsOf, type SubmittedRecord, setHash } from "./frames.ts";
import { type Outcome, type ShardChange, SimulatedGroup } from "./group.ts";
import { NativeForwarder } from "./native-forwarder.ts";
import { ViewEngine } from "./views.ts";

const ROUND_WAIT_MS_MAX = 10;
/** How long a change of a group's shards is waited for, as `MEMBERSHIP_WAIT` of the engine. */
const CHANGE_WAIT_MS = 10_000;

const refusal = (code: "NO_LEADER" | "NOT_FOUND" | "TIMEOUT", message: string) =>
  new RaftKVError(code, message, { outcome: code === "TIMEOUT" ? "unknown" : "not applied" });

/** Implements the engine's interface and event encoding over simulated groups and links. */
export class SimulatedEngine extends ViewEngine implements NativeEngine {
  /** By group, the shards whose batches wait for its round. */
  private readonly held = new Map<number, Set<number>>();

  identity(): Identity {
    const { cluster, node, incarnation } = this.disk;
    return { cluster, node, incarnation, clusterName: "raft-kv" };
  }

  submit(bytes: Uint8Array, byteLength: number, acknowledged: number): void {
    const byGroup = new Map<number, SubmittedRecord[]>();
    const nowhere: SubmittedRecord[] = [];
    for (const record of recordsOf(bytes, byteLength, acknowledged)) {
      const group = this.target(record);
      if (group === null || !this.knows(group)) {
        nowhere.push(record);
        continue;
      }
      const records = byGroup.get(group) ?? [];
      byGroup.set(group, records);
      records.push(record);
    }
    if (nowhere.length > 0) this.refuse(0, COMMAND_REFUSAL.unknownGroup, nowhere, false);
    for (const [group, records] of byGroup) {
      const forwarder = this.forwarders.get(group) ?? this.createForwarder(group);
      this.forwarders.set(group, forwarder);
      forwarder.add(++this.batches, acknowledged, records);
    }
  }

  withdraw(group: number, requests: readonly number[]): number[] {
    const forwarder = this.forwarders.get(group);
    return forwarder instanceof NativeForwarder ? forwarder.withdraw(requests) : [];
  }

  /** A group must exist before the kind of its forwarder can be chosen. */
  private knows(group: number): boolean {
    const isMade = this.forwarders.has(group) || this.world.groupOf(group) !== undefined;
    return (
      isMade && (this.disk.stored.has(group) || this.shards.has(group) || this.elsewhere.has(group))
    );
  }

  private createForwarder(group: number): Forwarder {
    const isNative = this.world.groupOf(group)?.isNative === true;
    return isNative ? new NativeForwarder(this, group) : new CommandLogForwarder(this, group);
  }

  private target(record: SubmittedRecord): number | null {
    if (record.group !== null) return record.group;
    const found = this.hashKey(record.keyspace, record.key);
    if (found === null) return null;
    setHash(record, found.hash, found.fingerprint);
    return this.findGroup(record.keyspace, found.hash);
  }

  acknowledgeRefusal(): void {
    this.unheard.shift();
  }

  setRoutes(keyspace: number, name: string, starts: Uint32Array, groups: Uint32Array): void {
    const hasher = createStandaloneShard({ keyspace: name, start: 0, end: 0 });
    this.routes.set(keyspace, { hasher, starts: [...starts], groups: [...groups] });
  }

  removeRoutes(keyspace: number): void {
    this.routes.delete(keyspace);
  }

  hashKey(keyspace: number, key: Uint8Array): KeyHash | null {
    const words = new Uint32Array(2);
    const hasher = this.routes.get(keyspace)?.hasher;
    hasher?.hashKey(key, words);
    const [hash = 0, fingerprint = 0] = words;
    const group = this.findGroup(keyspace, hash);
    return hasher === undefined ? null : { hash, fingerprint, group };
  }

  findGroup(keyspace: number, hash: number): number | null {
    if (keyspace < 0) throw new RaftKVError("INVALID_ARGUMENT", "no keyspace has such a number");
    const table = this.routes.get(keyspace);
    const at = table?.starts.findLastIndex((start) => start <= hash) ?? -1;
    return table?.groups[at] ?? null;
  }

  hostReady(id: number, term: number): void {
    const open = this.open.get(id);
    if (open === undefined) return;
    open.ready = term;
    this.renew(id);
  }

  snapshotPiece(group: number, number: number, piece: Uint8Array): boolean {
    const writing = this.open.get(group)?.writing;
    if (writing?.number === number) writing.pieces.push(piece.slice());
    return true;
  }

  finishSnapshot(id: number, number: number): void {
    const open = this.open.get(id);
    if (open?.writing?.number !== number) return;
    const { index, pieces } = open.writing;
    open.writing = null;
    this.keepSnapshot(id, { index, pieces });
  }

  failSnapshot(group: number, number: number, reason: string): void {
    if (this.open.get(group)?.writing?.number !== number) return;
    this.world.time.fail(new Error(`a snapshot failed: ${reason}`));
  }

  storedGroups(): StoredGroup[] {
    return [...this.disk.stored].map(([group, { descriptor }]) => ({
      group,
      descriptor: Buffer.from(descriptor),
    }));
  }

  createGroup(group: number, descriptor: Uint8Array): Promise<number> {
    return this.createGroupWith(group, descriptor, [{ node: this.node, address: "" }]);
  }

  openGroup(group: number): Promise<number> {
    return this.bindGroup(group);
  }

  async createGroupWith(
    id: number,
    descriptor: Uint8Array,
    members: readonly MemberAddress[],
    bound = true,
  ): Promise<number> {
    await this.delay(0.5, 4);
    let group = this.world.groups.get(id);
    if (!this.disk.stored.has(id)) this.disk.stored.set(id, { descriptor, snapshot: null });
    this.elsewhere.delete(id);
    if (group === undefined) {
      const voters = members.map(({ node }) => node);
      group = new SimulatedGroup(this.world, id, descriptor, voters);
      this.world.groups.set(id, group);
      this.world.contact(group);
    }
    if (bound) return this.bindGroup(id);
    const slot = this.open.get(id)?.slot ?? (await this.openUnbound(id));
    if (this.open.get(id)?.bound === false) this.push(eventFrames.memberWanted(id, descriptor));
    return slot;
  }

  async openUnbound(group: number): Promise<number> {
    this.mustStore(group);
    const open = this.opened(group, false);
    if (open.isNative) this.begin(group, open);
    return open.slot;
  }

  async bindGroup(id: number): Promise<number> {
    await this.delay(0.2, 3);
    this.mustStore(id);
    const open = this.open.get(id);
    if (open?.isShared && this.bindInPlace(id, open)) return open.slot;
    return this.reopenBound(id);
  }

  /** A follower of a shared group has missed no events, and so keeps running. */
  private bindInPlace(id: number, open: OpenGroup): boolean {
    const group = this.world.groups.get(id);
    const follows = open.leader !== this.node && group?.voters.join() !== `${this.node}`;
    if (!open.bound && !follows) return false;
    this.push(events.bound(id));
    if (!open.bound && open.leader !== 0) this.push(eventFrames.leader(id, open.leader, open.term));
    open.bound = true;
    return true;
  }

  private async reopenBound(id: number): Promise<number> {
    const open = this.opened(id, true);
    this.begin(id, open);
    await this.delay(0, 2);
    return open.slot;
  }

  bindShard(id: number): void {
    const shard = this.shards.get(id);
    if (shard === undefined) throw refusal("NOT_FOUND", `shard ${id} is not here`);
    // The new machine numbers its proposals from 1 again, and would take these results for its own.
    if (shard.undecided + shard.proposals.size > 0)
      this.world.time.fail(new Error(`shard ${id} is bound before its proposals are answered`));
    this.push(events.bound(id));
    shard.isBound = true;
  }

  async addShard(group: number, shard: number, descriptor: Uint8Array): Promise<void> {
    await this.changeShards(group, { shard, descriptor });
    if (!this.shards.has(shard)) throw refusal("NOT_FOUND", `shard ${shard} was removed`);
  }

  removeShard(group: number, shard: number): Promise<void> {
    return this.changeShards(group, { shard, descriptor: null });
  }

  /** Resolves once this node has applied the change. */
  private async changeShards(id: number, change: ShardChange): Promise<void> {
    await this.delay(0.2, 3);
    const [group, open] = [this.groupHere(id), this.open.get(id)];
    const lost = () => refusal("NO_LEADER", `this node does not lead group ${id}`);
    if (group.leader !== this.node || open === undefined) throw lost();
    const settled: { outcome?: Outcome; index: number } = { index: Number.POSITIVE_INFINITY };
    group.appendChange(change, (outcome, index) => Object.assign(settled, { outcome, index }));
    for (const end = this.world.time.now + CHANGE_WAIT_MS; this.world.time.now < end;) {
      await this.delay(1, 8);
      if (this.open.get(id) !== open || (settled.outcome ?? "applied") !== "applied") throw lost();
      if (open.deliveredIndex >= settled.index) return;
    }
    throw refusal("TIMEOUT", `no quorum of group ${id} answers`);
  }

  /** Resumes from the stored state. */
  private begin(id: number, open: OpenGroup): void {
    const group = this.world.groups.get(id);
    const snapshot = this.disk.stored.get(id)?.snapshot ?? null;
    if (snapshot !== null) this.install(id, open, snapshot);
    if (group === undefined) return;
    if (group.leader === this.node) group.depose(true);
    else if (group.leader !== 0) this.announceLeader(group);
    this.pump(group);
  }

  async closeGroup(group: number): Promise<void> {
    this.closeHere(group);
  }

  async removeGroup(group: number): Promise<void> {
    await this.delay(0.2, 5);
    if (!this.disk.stored.has(group)) return;
    this.drop(group);
    this.disk.gone.add(group);
  }

  async groupStatus(asked: number): Promise<GroupStatus> {
    await this.delay(0, 0.5);
    const group = this.groupHere(asked);
    const { id } = group;
    const isLeader = group.leader === this.node;
    const matching = (node: number): number | null => {
      const engine = this.world.engine(node);
      if (!isLeader || engine === undefined || !engine.stores(id)) return null;
      return engine.open.get(id)?.bound
        ? (engine.open.get(id)?.deliveredIndex ?? 0)
        : group.log.length;
    };
    const member = (voter: boolean) => (node: number) => ({
      ...{ node, voter, address: this.world.addressOf(node), matching: matching(node) },
      caughtUp: (matching(node) ?? Number.NEGATIVE_INFINITY) + 64 >= group.log.length,
    });
    return {
      role: isLeader ? "leader" : group.voters.includes(this.node) ? "follower" : "learner",
      ...{ term: group.term, leader: group.leader, changing: false },
      voterSets: [group.voters],
      lastIndex: group.log.length + (isLeader ? group.uncommitted : 0),
      lastTerm: group.log.at(-1)?.term ?? 0,
      bound: this.isBound(id) && this.shards.get(asked)?.isBound !== false,
      members: [...group.voters.map(member(true)), ...group.learners.map(member(false))],
    };
  }

  async addLearner(id: number, { node }: MemberAddress): Promise<void> {
    await this.delay(1, 8);
    const group = this.led(id);
    if (!group.members.includes(node)) group.learners.push(node);
    this.world.contact(group);
  }

  async waitForMember(id: number, node: number): Promise<void> {
    for (const end = this.world.time.now + 1_000; this.world.time.now < end;) {
      const group = this.led(id);
      const engine = this.world.engine(node);
      const open = engine?.open.get(id);
      if (engine?.stores(id) && (!open?.bound || open.deliveredIndex + 64 >= group.log.length))
        return;
      await this.delay(5, 20);
    }
    throw refusal("TIMEOUT", "the member does not catch up");
  }

  async changeMembers(
    id: number,
    voters: readonly number[],
    learners: readonly number[],
  ): Promise<void> {
    await this.delay(1, 8);
    const group = this.led(id);
    const answering = voters.filter((node) => this.world.engine(node)?.follows(id));
    if (answering.length * 2 <= voters.length) {
      throw refusal("TIMEOUT", "most of these voters do not answer");
    }
    if (!voters.includes(this.node)) {
      const all = group.members;
      group.voters = [...voters, this.node];
      group.learners = all.filter((node) => !group.voters.includes(node));
      await this.transferLeader(id, this.world.time.pick(answering)!);
      throw refusal("NO_LEADER", "it hands over first");
    }
    const before = group.members;
    group.voters = [...voters];
    group.learners = [...learners];
    this.world.trace("members", id, voters.length);
    // Removed members learn of it from any member, even if this one crashes now.
    for (const node of before) if (!group.members.includes(node)) this.world.dismiss(group, node);
    await this.delay(1, 8);
  }

  async transferLeader(id: number, to: number, abandons: boolean | null = false): Promise<void> {
    await this.delay(0.5, 5);
    const group = this.led(id);
    // A leader without the module may transfer to any voter.
    const transferees = this.isBound(group.id) && !abandons ? group.boundVoters : group.candidates;
    if (!transferees.includes(to)) throw refusal("NO_LEADER", "it cannot lead");
    group.depose(true, to);
    await this.delay(2, 10);
  }

  async readIndex(id: number, number: number): Promise<void> {
    const begun = this.world.groupOf(id);
    const term = begun?.term;
    await this.delay(0.5, 4);
    const group = this.led(id);
    if (!group.hasMajority || group.term !== term) throw refusal("NO_LEADER", "nobody confirms it");
    const open = this.open.get(group.id)!;
    this.pushAfter(open, group.log.length, events.readReady(id, number));
  }

  async setRemoteMembers(group: number, members: readonly MemberAddress[]): Promise<void> {
    await this.delay(0, 1);
    if ((this.shards.get(group)?.group ?? group) !== group)
      throw new RaftKVError("ALREADY_ADDED", `shard ${group} is here`);
    if (members.length === 0) this.elsewhere.delete(group);
    else
      this.elsewhere.set(
        group,
        members.map(({ node }) => node),
      );
  }

  giveResults(ticket: number, results: Uint8Array): boolean {
    for (const { wanted } of this.open.values()) {
      const answer = wanted.get(ticket);
      if (answer === undefined) continue;
      wanted.delete(ticket);
      answer(results.slice());
      return true;
    }
    return false;
  }

  async listen({ listen }: ListenOptions): Promise<string> {
    this.world.addresses.set(listen, this.node);
    this.world.started(this);
    return listen;
  }

  async startDialing(): Promise<void> {
    this.world.started(this);
  }

  async setCluster(cluster: number): Promise<void> {
    this.disk.cluster = cluster;
  }

  setNodeAddress(): void {}

  forgetNode(): void {}

  silentNodes(): number[] {
    return [];
  }

  async markNodesLost(): Promise<void> {}

  async forgetRemoved(): Promise<void> {}

  async setDurabilityOverrides(): Promise<void> {}

  setElectionTimeout(): void {}

  /** Only needed after a recovery, which is not simulated. */
  async logEnd(): Promise<null> {
    return null;
  }

  recoverGroup(): Promise<number> {
    return Promise.reject(new Error("no majority is lost for good here"));
  }

  callNode(node: number, body: Uint8Array, timeoutMs: number): Promise<Buffer> {
    return this.world.call(this, node, body.slice(), timeoutMs);
  }

  /** Behaves like an older release, so that every read is left to the host. */
  readValues(): Promise<Buffer> {
    return Promise.reject(new RaftKVError("NO_LEADER", "the call is not supported"));
  }

  resolvedAddresses(): string[] {
    return [];
  }

  async callAddress(
    address: string,
    body: Uint8Array,
    timeoutMs: number,
  ): Promise<AddressResponse> {
    const node = this.world.addresses.get(address) ?? 0;
    const answer = await this.world.call(this, node, body.slice(), timeoutMs);
    const { incarnation, cluster } = this.world.engine(node)?.disk ?? this.disk;
    return { node, incarnation, cluster, address, body: answer };
  }

  answerCall(ticket: number, body: Uint8Array): void {
    this.world.answer(ticket, body.slice());
  }

  busyTime(): number {
    return 0;
  }

  statistics(): EngineStatistics {
    return {
      ...{ groups: this.open.size, groupsLeftOver: 0, groupsInDoubt: 0, groupsCatchingUp: 0 },
      groupsStranded: 0,
      ...{ lagSeconds: 0, isDiskSlow: false, isNetworkSlow: false, snapshots: 0, groupsDamaged: 0 },
      ...{ commands: 0, entriesProposed: 0, entriesApplied: 0, commandsRefused: 0 },
      ...{ pendingCommands: 0, pendingBytes: 0, eventBytes: 0, shardBytes: 0 },
      ...{ journalRounds: 0, journalFlushes: 0, journalDiskBytes: 0, journalCachedBytes: 0 },
      journalLastFlushNanoseconds: 0,
      ...{ readLeasesHeld: 0, readLeasesGranted: 0, readLeaseBackoffs: 0 },
      ...{ readLeaseWaits: 0, readLeaseWaitSeconds: 0 },
    };
  }

  /** This engine grants no read leases. `crates/simulation` covers them. */
  allowReadLeases(): void {}

  /** This engine passes all puts to the host. */
  allowPuts(_group: number, _isAllowed: boolean): number {
    return 0;
  }

  /** The batching rule is tested in the engine. `holdBatches` replaces this for some seeds. */
  mayPropose(_group: number): boolean {
    return true;
  }

  shouldProposeEarly(): boolean {
    return false;
  }

  holdUntilRound(shard: number): false {
    const group = this.shards.get(shard)?.group ?? shard;
    const isScheduled = this.held.has(group);
    const shards = this.held.getOrInsert(group, new Set()).add(shard);
    if (isScheduled) return false;
    const { time } = this.world;
    time.schedule(this.owner, time.between(0, ROUND_WAIT_MS_MAX), () => {
      this.held.delete(group);
      for (const id of shards) this.push(eventFrames.roundDue(id));
    });
    return false;
  }

  requestReadLease(): void {}

  requestClientLease(): null {
    return null;
  }

  closeClientLease(): void {}

  async suspendClientLeases(): Promise<void> {}

  readRecords(): Promise<Buffer> {
    return this.readValues();
  }

  readLease(): null {
    return null;
  }

  timeOfDay(): number {
    return Date.now();
  }

  leases(): ArrayBuffer {
    return this.memory;
  }

  ref(): void {}

  unref(): void {}

  async close(): Promise<void> {
    await this.delay(0.5, 3);
    this.deliver();
    this.world.stopped(this);
    await Promise.resolve();
  }

  private delay(least: number, most: number): Promise<void> {
    return this.world.time.pause(this.owner, this.world.time.between(least, most));
  }

  private mustStore(group: number): void {
    if (!this.disk.stored.has(group)) throw refusal("NOT_FOUND", `group ${group} is not here`);
  }

  /** Looks up a group by its id or that of one of its shards. */
  private groupHere(asked: number): SimulatedGroup {
    const id = this.shards.get(asked)?.group ?? asked;
    this.mustStore(id);
    const group = this.world.groups.get(id);
    if (group === undefined) throw refusal("NOT_FOUND", `group ${id} is nowhere`);
    return group;
  }

  private led(id: number): SimulatedGroup {
    const group = this.groupHere(id);
    const isUnbound = group.leader === this.node && this.open.get(group.id)?.bound === false;
    if (!this.leads(group) && !isUnbound)
      throw refusal("NO_LEADER", `this node does not lead group ${id}`);
    return group;
  }
}
