/**
 * Wraps the addon's engine: converts errors to `RaftKVError`, yields to the event loop during event
 * delivery, and delivers the remaining events on close.
 */
import { randomBytes } from "node:crypto";
import { isMainThread } from "node:worker_threads";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { DRAIN_BYTES_MAX, isClientNode } from "../../base/limits.ts";
import { type Binding, loadBinding } from "./binding.ts";
import { EventDelivery } from "./delivery.ts";
import type {
  AddressResponse,
  EngineOptions,
  EngineStatistics,
  ExpiryLimits,
  GroupStatus,
  HandoffSize,
  Identity,
  ListenOptions,
  MemberAddress,
  NativeEngine,
  NativeShardCursor,
  NativeShardInfo,
  NativeShardState,
  OnEvents,
  StoredGroup,
  TestableEngine,
  TlsFiles,
  TrackedRecord,
} from "./engine-types.ts";
import { callNative, callNativeAsync, fromNativeError } from "./errors.ts";
import { KeyCalls } from "./key-calls.ts";
import { type Page, readNativePage } from "./pages.ts";
import { ReadLease } from "./read-lease.ts";

/** Bytes of events queued for the JS runtime before the engine applies backpressure. */
const EVENT_QUEUE_BYTES_MAX = 32 * 1024 * 1024;
/** Time that closing waits for the JS runtime to handle the remaining events. */
const CLOSE_PULL_MS_MAX = 10_000;

export type * from "./engine-types.ts";

/** Lease slots are process-wide, so all engines share one buffer. */
let leaseSlots: ArrayBuffer | undefined;

/** Opens an engine. Simulations supply their own implementation. */
export type EngineOpener = (options: EngineOptions, onEvents: OnEvents) => Promise<NativeEngine>;

/** Opens an engine. */
export async function openEngine(
  options: EngineOptions,
  onEvents: OnEvents,
): Promise<TestableEngine> {
  if (typeof onEvents !== "function") {
    throw new RaftKVError("INVALID_ARGUMENT", "onEvents must be a function");
  }
  const isClient = options.role === "client";
  if (!isClient && !isMainThread) {
    throw new RaftKVError(
      "INVALID_OPTION",
      "worker threads are not supported yet for members: open the node on the main thread, and call connect() in the worker",
    );
  }
  const { NativeEngine: Native } = loadBinding();
  const delivery = new EventDelivery(onEvents);
  const { dataDir, durability, heartbeatInterval, electionTimeout } = options;
  const clusterName = options.literalClusterName ?? options.clusterName;
  const { logLevel, memory: memoryBytes } = options;
  const native = await callNativeAsync(() =>
    Native.open(
      {
        isClient,
        directory: dataDir === ":memory:" ? null : dataDir,
        durability,
        clusterName,
        logLevel,
        memoryBytes,
        heartbeatIntervalMs: heartbeatInterval,
        electionTimeoutMs: electionTimeout,
        eventQueueBytesMax: EVENT_QUEUE_BYTES_MAX,
        eventBatchBytesMax: DRAIN_BYTES_MAX,
      },
      delivery.onWake,
    ),
  );
  delivery.attach(native);
  startThreadPool();
  return new OpenEngine(native, delivery);
}

/** Starts Node's thread pool early: it starts lazily, and aborts if no thread is available then. */
function startThreadPool(): void {
  randomBytes(1, () => undefined);
}

function nativeTls(tls: TlsFiles | null = null): Binding.NativeTls | null {
  return tls && { ...tls, clientCa: tls.clientCa ?? "", serverName: tls.serverName ?? null };
}

class OpenEngine extends KeyCalls implements TestableEngine {
  readonly #native: Binding.NativeEngine;
  readonly #delivery: EventDelivery;
  #ending: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  /** Not wrapped, because every read calls it and it cannot fail. */
  readonly leaseClock: () => number = loadBinding().leaseClock;

  constructor(native: Binding.NativeEngine, delivery: EventDelivery) {
    super(native);
    this.#native = native;
    this.#delivery = delivery;
  }

  identity(): Identity {
    return callNative(() => this.#native.identity());
  }

  storedGroups(): StoredGroup[] {
    return callNative(() => this.#native.storedGroups());
  }

  createGroup(group: number, descriptor: Uint8Array): Promise<number> {
    return callNativeAsync(() => this.#native.createGroup(group, descriptor));
  }

  openGroup(group: number): Promise<number> {
    return callNativeAsync(() => this.#native.openGroup(group));
  }

  closeGroup(group: number): Promise<void> {
    return callNativeAsync(() => this.#native.closeGroup(group));
  }

  breakGroup(group: number): Promise<void> {
    return callNativeAsync(() => this.#native.breakGroup(group));
  }

  removeGroup(group: number): Promise<void> {
    return callNativeAsync(() => this.#native.removeGroup(group));
  }

  forgetRemoved(below: number, existing: readonly number[]): Promise<void> {
    return callNativeAsync(() => this.#native.forgetRemoved(below, [...existing]));
  }

  setDurabilityOverrides(groups: readonly number[]): Promise<void> {
    return callNativeAsync(() => this.#native.setDurabilityOverrides([...groups]));
  }

  setElectionTimeout(group: number, milliseconds: number): void {
    callNative(() => this.#native.setElectionTimeout(group, milliseconds));
  }

  createGroupWith(
    group: number,
    descriptor: Uint8Array,
    members: readonly MemberAddress[],
    bound = true,
  ): Promise<number> {
    return callNativeAsync(() =>
      this.#native.createGroupWith(group, descriptor, [...members], bound),
    );
  }

  openUnbound(group: number): Promise<number> {
    return callNativeAsync(() => this.#native.openUnbound(group));
  }

  bindGroup(group: number): Promise<number> {
    return callNativeAsync(() => this.#native.bindGroup(group));
  }

  groupStatus(group: number): Promise<GroupStatus> {
    return callNativeAsync(() => this.#native.groupStatus(group));
  }

  addLearner(group: number, member: MemberAddress): Promise<void> {
    return callNativeAsync(() => this.#native.addLearner(group, member));
  }

  waitForMember(group: number, node: number): Promise<void> {
    return callNativeAsync(() => this.#native.waitForMember(group, node));
  }

  changeMembers(
    group: number,
    voters: readonly number[],
    learners: readonly number[],
  ): Promise<void> {
    return callNativeAsync(() => this.#native.changeMembers(group, [...voters], [...learners]));
  }

  recoverGroup(
    group: number,
    knownTerm: number,
    members: readonly MemberAddress[],
  ): Promise<number> {
    return callNativeAsync(() => this.#native.recoverGroup(group, knownTerm, [...members]));
  }

  async logEnd(group: number): ReturnType<NativeEngine["logEnd"]> {
    const end = await callNativeAsync(() => this.#native.logEnd(group));
    return end && { lastTerm: end[0], lastIndex: end[1] };
  }

  transferLeader(group: number, to: number, force?: boolean): Promise<void> {
    return callNativeAsync(() => this.#native.transferLeader(group, to, force));
  }

  readIndex(group: number, number: number): Promise<void> {
    return callNativeAsync(() => this.#native.readIndex(group, number));
  }

  setRemoteMembers(group: number, members: readonly MemberAddress[]): Promise<void> {
    return callNativeAsync(() => this.#native.setRemoteMembers(group, [...members]));
  }

  giveResults(ticket: number, results: Uint8Array): boolean {
    return callNative(() => this.#native.giveResults(ticket, results));
  }

  completeRun(ticket: number, outcome: number, results: Uint8Array): boolean {
    return callNative(() => this.#native.completeRun(ticket, outcome, results));
  }

  propose(group: number, number: number, entry: Uint8Array, byteLength: number): void {
    callNative(() => this.#native.propose(group, number, entry, byteLength));
  }

  findRecord(group: number, key: Uint8Array): Uint8Array | null {
    return callNative(() => this.#native.findRecord(group, key));
  }

  findRecords(group: number, keys: Uint8Array): Promise<Buffer> {
    return callNativeAsync(() => this.#native.findRecords(group, keys));
  }

  collectDue(
    group: number,
    now: number,
    notifyHook: boolean,
    limits: ExpiryLimits,
  ): Promise<Buffer> {
    return callNativeAsync(() => this.#native.collectDue(group, now, notifyHook, ...limits));
  }

  changes(
    group: number,
    after: number,
    known: number,
    maxBytes: number,
    unwanted?: Uint32Array,
  ): Buffer | null {
    return callNative(() => this.#native.changes(group, after, known, maxBytes, unwanted));
  }

  isCurrent(group: number): boolean {
    return callNative(() => this.#native.isCurrent(group));
  }

  waitForChanges(group: number, after: number, wait: number): Promise<boolean> {
    return callNativeAsync(() => this.#native.waitForChanges(group, after, wait));
  }

  currentRecords(...args: Parameters<NativeEngine["currentRecords"]>): Page {
    return readNativePage(() => this.#native.currentRecords(...args));
  }

  groupTime(group: number): number {
    return callNative(() => this.#native.groupTime(group));
  }

  findChunks(group: number, key: Uint8Array, numbers: number[]): Buffer {
    return callNative(() => this.#native.findChunks(group, key, numbers));
  }

  trackRecord(key: Uint8Array): TrackedRecord {
    return callNative(() => new (loadBinding().NativeTrackedRecord)(key));
  }

  refreshRecord(group: number, tracked: TrackedRecord, blocking: boolean): boolean | Buffer | null {
    return callNative(() => this.#native.refreshRecord(group, tracked, blocking));
  }

  shardInfo(group: number): NativeShardInfo | null {
    return callNative(() => this.#native.shardInfo(group));
  }

  shardKeys(...args: Parameters<NativeEngine["shardKeys"]>): Page {
    return readNativePage(() => this.#native.shardKeys(...args));
  }

  listShard(...args: Parameters<NativeEngine["listShard"]>): Page {
    return readNativePage(() => this.#native.listShard(...args));
  }

  readShard(group: number, from: number, now: number): NativeShardCursor | null {
    const cursor = callNative(() => this.#native.readShard(group, from, now));
    if (cursor === null) return null;
    const next = (bytes: number) =>
      readNativePage(() => this.#native.nextPage(group, cursor, bytes));
    return { end: cursor.end, keys: cursor.keys, next, close: () => cursor.close() };
  }

  copyShard(...args: Parameters<NativeEngine["copyShard"]>): Page {
    return readNativePage(() => this.#native.copyShard(...args));
  }

  pendingHookEvents(
    group: number,
    after: number,
    from: number,
    maxBytes: number,
    hasViews: boolean,
  ): Buffer | null {
    return callNative(() => this.#native.pendingHookEvents(group, after, from, maxBytes, hasViews));
  }

  shardChecksum(group: number, index: number): Promise<string | null> {
    return callNativeAsync(() => this.#native.shardChecksum(group, index));
  }

  damaged(group: number): "snapshot" | "state" | null {
    return callNative(() => this.#native.damaged(group));
  }

  scrub(group: number): Promise<boolean> {
    return callNativeAsync(() => this.#native.scrub(group));
  }

  allowTransactions(group: number): Promise<void> {
    return callNativeAsync(() => this.#native.allowTransactions(group));
  }

  shardState(group: number): NativeShardState | null {
    const state = callNative(() => this.#native.shardState(group));
    return state && { index: state.index, next: () => callNative(() => state.next()) };
  }

  beginRebuild(group: number): number | null {
    return callNative(() => this.#native.beginRebuild(group));
  }

  addToRebuild(group: number, piece: Uint8Array, isFirst: boolean): Promise<void> {
    return callNativeAsync(() => this.#native.addToRebuild(group, piece, isFirst));
  }

  rebuildShard(group: number, index: number): Promise<boolean> {
    return callNativeAsync(() => this.#native.rebuildShard(group, index));
  }

  endRebuild(group: number): void {
    callNative(() => this.#native.endRebuild(group));
  }

  precheckCommand(...args: Parameters<NativeEngine["precheckCommand"]>): Buffer | null {
    return callNative(() => this.#native.precheckCommand(...args));
  }

  lookupId(group: number, key: Uint8Array, request: number): Buffer | null {
    return callNative(() => this.#native.lookupId(group, key, request));
  }

  mayBeLocked(group: number, key: Uint8Array): boolean {
    return callNative(() => this.#native.mayBeLocked(group, key));
  }

  describeTransactions(group: number): Buffer | null {
    return callNative(() => this.#native.describeTransactions(group));
  }

  handoffSize(group: number, start: number, end: number): HandoffSize {
    return callNative(() => this.#native.handoffSize(group, start, end));
  }

  listen(options: ListenOptions): Promise<string> {
    const { listen, advertise = null, tls } = options;
    return callNativeAsync(() => this.#native.listen({ listen, advertise, tls: nativeTls(tls) }));
  }

  startDialing({ tls }: Pick<ListenOptions, "tls">): Promise<void> {
    return callNativeAsync(() => this.#native.startDialing(nativeTls(tls)));
  }

  setCluster(cluster: number): Promise<void> {
    return callNativeAsync(() => this.#native.setCluster(cluster));
  }

  setNodeAddress(node: number, address: string): void {
    callNative(() => this.#native.setNodeAddress(node, address));
  }

  forgetNode(node: number): void {
    callNative(() => this.#native.forgetNode(node));
  }

  silentNodes(): number[] {
    return callNative(() => this.#native.silentNodes());
  }

  markNodesLost(nodes: readonly number[]): Promise<void> {
    return callNativeAsync(() => this.#native.markNodesLost([...nodes]));
  }

  cutOff(to: readonly number[], from: readonly number[]): void {
    callNative(() => this.#native.cutOff([...to], [...from]));
  }

  setClockOffset(milliseconds: number): void {
    callNative(() => this.#native.setClockOffset(milliseconds));
  }

  callNode(node: number, body: Uint8Array, timeoutMs: number): Promise<Buffer> {
    return callNativeAsync(() => this.#native.callNode(node, body, timeoutMs));
  }

  readValues(node: number, keys: Uint8Array, timeoutMs: number): Promise<Buffer> {
    return callNativeAsync(() => this.#native.readValues(node, keys, timeoutMs));
  }

  resolvedAddresses(address: string): string[] {
    return callNative(() => this.#native.resolvedAddresses(address));
  }

  callAddress(address: string, body: Uint8Array, timeoutMs: number): Promise<AddressResponse> {
    return callNativeAsync(() => this.#native.callAddress(address, body, timeoutMs));
  }

  answerCall(ticket: number, body: Uint8Array): void {
    callNative(() => this.#native.answerCall(ticket, body));
  }

  withdraw(group: number, requests: number[]): number[] {
    return callNative(() => this.#native.withdraw(group, requests));
  }

  submit(records: Uint8Array, byteLength: number, acknowledged: number): void {
    try {
      this.#native.submit(records, byteLength, acknowledged);
    } catch (error) {
      throw fromNativeError(error);
    }
  }

  acknowledgeRefusal(): void {
    this.#native.acknowledgeRefusal();
  }

  drain(maxBytes: number): Buffer | null {
    return this.#delivery.drain(maxBytes);
  }

  hold(): void {
    this.#delivery.hold();
  }

  setRoutes(keyspace: number, name: string, starts: Uint32Array, groups: Uint32Array): void {
    callNative(() => this.#native.setRoutes(keyspace, name, starts, groups));
  }

  removeRoutes(keyspace: number): void {
    callNative(() => this.#native.removeRoutes(keyspace));
  }

  findGroup(keyspace: number, hash: number): number | null {
    return callNative(() => this.#native.findGroup(keyspace, hash));
  }

  resumeTimeFrom(group: number, time: number): void {
    callNative(() => this.#native.resumeTimeFrom(group, time));
  }

  hostReady(group: number, term: number, time: number): void {
    callNative(() => this.#native.hostReady(group, term, time));
  }

  snapshotPiece(group: number, number: number, piece: Uint8Array): boolean {
    return callNative(() => this.#native.snapshotPiece(group, number, piece));
  }

  finishSnapshot(group: number, number: number): void {
    callNative(() => this.#native.finishSnapshot(group, number));
  }

  failSnapshot(group: number, number: number, reason: string): void {
    callNative(() => this.#native.failSnapshot(group, number, reason));
  }

  statistics(): EngineStatistics {
    return callNative(() => this.#native.statistics());
  }

  timeOfDay(): number {
    return Date.now();
  }

  leases(): ArrayBuffer {
    // A client holds no leases, so worker threads never map the shared memory.
    if (isClientNode(this.identity().node)) return new ArrayBuffer(0);
    leaseSlots ??= callNative(() => this.#native.leases());
    return leaseSlots;
  }

  allowReadLeases(group: number, version: string | null): void {
    callNative(() => this.#native.allowReadLeases(group, version));
  }

  requestReadLease(group: number, readsPerSecond: number): void {
    callNative(() => this.#native.requestReadLease(group, readsPerSecond));
  }

  readLease(group: number): ReadLease | null {
    const memory = callNative(() => this.#native.readLease(group));
    return memory === null ? null : new ReadLease(memory, this.leaseClock);
  }

  ref(): void {
    callNative(() => this.#native.ref());
  }

  unref(): void {
    callNative(() => this.#native.unref());
  }

  get isEnding(): boolean {
    return this.#ending !== undefined;
  }

  close(): Promise<void> {
    this.#ending ??= callNativeAsync(() => this.#native.close());
    this.#closing ??= this.#ending.finally(() => this.#release());
    return this.#closing;
  }

  kill(): Promise<void> {
    this.#ending ??= callNativeAsync(() => this.#native.kill());
    return this.#ending;
  }

  /**
   * Releases the engine, after which calls throw. This happens last and in its own turn, so that
   * none of the consumer's timers or promises can run before the consumer has closed too.
   */
  async #release(): Promise<void> {
    await this.#waitForDrain();
    this.#delivery.resume();
    await this.#waitForDrain();
    await scheduler.turnEnd();
    this.#native.release();
  }

  /** Waits a bounded time for the consumer to finish pulling events. */
  async #waitForDrain(): Promise<void> {
    const end = performance.now() + CLOSE_PULL_MS_MAX;
    while (this.#delivery.isPulling && performance.now() < end) {
      await scheduler.turnEnd();
    }
  }
}
