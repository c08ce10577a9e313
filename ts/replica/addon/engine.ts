/**
 * Wraps the addon's engine: converts errors to `RaftKVError`, yields to the event loop during event
 * delivery, and delivers the remaining events on close.
 */
import { randomBytes } from "node:crypto";
import { isMainThread } from "node:worker_threads";
import { RaftKVError } from "../../base/errors.ts";
import { scheduler } from "../../base/flow/scheduler.ts";
import { DRAIN_BYTES_MAX, ERASE_WITHIN_MS, isClientNode } from "../../base/limits.ts";
import { type Binding, loadBinding } from "./binding.ts";
import { EventDelivery } from "./delivery.ts";
import type {
  ChangeQuery,
  EngineOptions,
  ExpiryLimits,
  ForwardedMethods,
  ListenOptions,
  MemberAddress,
  NativeEngine,
  NativeShardCursor,
  NativeShardState,
  OnEvents,
  TestableEngine,
  TlsFiles,
  TrackedRecord,
} from "./engine-types.ts";
import { callNative, callNativeAsync, fromNativeError } from "./errors.ts";
import { KeyCalls } from "./key-calls.ts";
import { readNativePage } from "./pages.ts";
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
  const { dataDir, clusterName, durability, heartbeatInterval, electionTimeout } = options;
  const { logLevel, memory: memoryBytes, eraseWithin: eraseWithinMs = ERASE_WITHIN_MS } = options;
  const native = await callNativeAsync(() =>
    Native.open(
      {
        isClient,
        directory: dataDir === ":memory:" ? null : dataDir,
        durability,
        clusterName,
        logLevel,
        memoryBytes,
        eraseWithinMs,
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
  forwardMethods(Native.prototype);
  return new OpenEngine(native, delivery) as OpenEngine & Omit<ForwardedMethods, keyof OpenEngine>;
}

/** Starts Node's thread pool early: it starts lazily, and aborts if no thread is available then. */
function startThreadPool(): void {
  randomBytes(1, () => undefined);
}

function nativeTls(tls: TlsFiles | null = null): Binding.NativeTls | null {
  if (tls === null) return null;
  const { clientCa = "", roleCas = [], serverName = null } = tls;
  return { ...tls, clientCa, roleCas, serverName };
}

class OpenEngine extends KeyCalls {
  readonly native: Binding.NativeEngine;
  readonly #delivery: EventDelivery;
  #ending: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  /** Not wrapped, because every read calls it and it cannot fail. */
  readonly leaseClock: () => number = loadBinding().leaseClock;

  constructor(native: Binding.NativeEngine, delivery: EventDelivery) {
    super(native);
    this.native = native;
    this.#delivery = delivery;
  }

  createGroupWith(
    group: number,
    descriptor: Uint8Array,
    members: readonly MemberAddress[],
    bound = true,
  ): Promise<number> {
    return callNativeAsync(() =>
      this.native.createGroupWith(group, descriptor, [...members], bound),
    );
  }

  async logEnd(group: number): ReturnType<NativeEngine["logEnd"]> {
    const end = await callNativeAsync(() => this.native.logEnd(group));
    return end && { lastTerm: end[0], lastIndex: end[1] };
  }

  collectDue(
    group: number,
    now: number,
    notifyHook: boolean,
    limits: ExpiryLimits,
  ): Promise<Buffer> {
    return callNativeAsync(() => this.native.collectDue(group, now, notifyHook, ...limits));
  }

  trackRecord(key: Uint8Array): TrackedRecord {
    return callNative(() => new (loadBinding().NativeTrackedRecord)(key));
  }

  readShard(group: number, from: number, now: number): NativeShardCursor | null {
    return this.openCursor(group, () => this.native.readShard(group, from, now));
  }

  readChanges(group: number, query: ChangeQuery): NativeShardCursor | null {
    return this.openCursor(group, () => this.native.readChanges(group, query));
  }

  private openCursor(
    group: number,
    open: () => Binding.NativeShardCursor | null,
  ): NativeShardCursor | null {
    const cursor = callNative(open);
    if (cursor === null) return null;
    const next = (bytes: number) =>
      readNativePage(() => this.native.nextPage(group, cursor, bytes));
    const { end, keys, changes, isDelta, isUnchanged } = cursor;
    const hookEvents: NativeShardCursor["hookEvents"] = (...query) =>
      callNative(() => cursor.hookEvents(...query));
    const close = () => cursor.close();
    return { end, keys, changes, isDelta, isUnchanged, next, hookEvents, close };
  }

  shardState(group: number): NativeShardState | null {
    const state = callNative(() => this.native.shardState(group));
    return state && { index: state.index, next: () => callNative(() => state.next()) };
  }

  listen(options: ListenOptions): Promise<string> {
    const { listen, advertise = null, tls } = options;
    const roles = (options.roles ?? []).map((it) => ({ read: [...it.read], write: [...it.write] }));
    return callNativeAsync(() =>
      this.native.listen({ listen, advertise, tls: nativeTls(tls), roles }),
    );
  }

  startDialing({ tls }: Pick<ListenOptions, "tls">): Promise<void> {
    return callNativeAsync(() => this.native.startDialing(nativeTls(tls)));
  }

  submit(records: Uint8Array, byteLength: number, acknowledged: number): void {
    try {
      this.native.submit(records, byteLength, acknowledged);
    } catch (error) {
      throw fromNativeError(error);
    }
  }

  drain(maxBytes: number): Buffer | null {
    return this.#delivery.drain(maxBytes);
  }

  hold(): void {
    this.#delivery.hold();
  }

  timeOfDay(): number {
    return Date.now();
  }

  leases(): ArrayBuffer {
    // A client leads no groups, so worker threads never map the shared memory.
    if (isClientNode(callNative(() => this.native.identity()).node)) return new ArrayBuffer(0);
    leaseSlots ??= callNative(() => this.native.leases());
    return leaseSlots;
  }

  readLease(group: number): ReadLease | null {
    const memory = callNative(() => this.native.readLease(group));
    return memory === null ? null : new ReadLease(memory, this.leaseClock);
  }

  requestClientLease(...request: Parameters<NativeEngine["requestClientLease"]>): ReadLease | null {
    const memory = callNative(() => this.native.requestClientLease(...request));
    return memory === null ? null : new ReadLease(memory, this.leaseClock);
  }

  get isEnding(): boolean {
    return this.#ending !== undefined;
  }

  close(): Promise<void> {
    this.#ending ??= callNativeAsync(() => this.native.close());
    this.#closing ??= this.#ending.finally(() => this.#release());
    return this.#closing;
  }

  kill(): Promise<void> {
    this.#ending ??= callNativeAsync(() => this.native.kill());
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
    this.native.release();
  }

  /** Waits a bounded time for the consumer to finish pulling events. */
  async #waitForDrain(): Promise<void> {
    const end = performance.now() + CLOSE_PULL_MS_MAX;
    while (this.#delivery.isPulling && performance.now() < end) {
      await scheduler.turnEnd();
    }
  }
}

/** The names of the forwarded methods that always return a promise. */
type AsyncName = {
  [Name in keyof ForwardedMethods]: ReturnType<ForwardedMethods[Name]> extends Promise<unknown>
    ? Name
    : never;
}[keyof ForwardedMethods];

/** These reject where the addon throws, as it does for a wrong argument. */
const ASYNC_METHODS: Readonly<Record<Exclude<AsyncName, keyof OpenEngine>, true>> = {
  addLearner: true,
  addShard: true,
  addToRebuild: true,
  bindGroup: true,
  breakGroup: true,
  bytesRetained: true,
  callAddress: true,
  callNode: true,
  changeMembers: true,
  closeGroup: true,
  createGroup: true,
  findRecords: true,
  forgetRemoved: true,
  groupStatus: true,
  markNodesLost: true,
  openGroup: true,
  openUnbound: true,
  readIndex: true,
  readRecords: true,
  readValues: true,
  rebuildShard: true,
  recoverGroup: true,
  removeGroup: true,
  removeShard: true,
  requireFeatureLevel: true,
  scrub: true,
  setCluster: true,
  setDurabilityOverrides: true,
  setRemoteMembers: true,
  shardChecksum: true,
  suspendClientLeases: true,
  transferLeader: true,
  waitForChanges: true,
  waitForMember: true,
};

/** These return a promise only for a page that needs the disk. */
const PAGE_METHODS: readonly string[] = [
  "copyShard",
  "currentRecords",
  "currentRecordsWithin",
  "listShard",
  "listView",
  "selectInView",
  "selectKeys",
  "shardKeys",
  "viewKeys",
  "viewRecord",
] satisfies (keyof ForwardedMethods)[];

/** Gives `OpenEngine` each method of the addon that it lacks, with the errors converted. */
function forwardMethods(addon: Binding.NativeEngine): void {
  for (const name of Object.getOwnPropertyNames(addon)) {
    if (name in OpenEngine.prototype) continue;
    const method = Reflect.get(addon, name) as (...args: unknown[]) => never;
    const otherwise = PAGE_METHODS.includes(name) ? readNativePage : callNative;
    const convert = name in ASYNC_METHODS ? callNativeAsync : otherwise;
    Reflect.set(OpenEngine.prototype, name, function (this: OpenEngine, ...args: unknown[]) {
      return convert(() => method.apply(this.native, args));
    });
  }
}
