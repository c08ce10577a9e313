/** The history of client calls. */
import { RaftKVError } from "../../ts/base/errors.ts";
import type { CallOptions, Keyspace } from "../../ts/index.ts";
import type { ValuePerKey } from "../../ts/shard/module/module.ts";
import { checkVisible } from "./invariants/visible.ts";
import { FAILING } from "./mutating-module.ts";
import type { VirtualTime } from "./virtual-time.ts";

export const KEYSPACE = "ids";

/** One command. */
export interface Call {
  readonly id: string;
  readonly key: string;
  /** The process that called: node and incarnation. */
  readonly process: string;
  readonly begun: number;
  outcome: "pending" | "acknowledged" | "not applied" | "unknown";
  /** Whether `id` was passed as an idempotency key. */
  readonly hasId: boolean;
  result?: number;
  /** A repeated command takes effect at an unknown point in the call order. */
  isRepeated: boolean;
}

/** The ids of a key's commands, in the order in which they took effect. */
export type Ids = readonly string[];

export type IdKeyspace = Keyspace<string, string, number, "get", Ids>;

/** A module that appends each command's id to the value and reports it to `happened`. */
export function idModule(): ValuePerKey<Ids, string, string, number, "get", Ids> {
  return {
    command: (previous = [], _size, _key, id) => [previous.length + 1, 1, [...previous, id], 1],
    query: (value) => [value, 1],
  };
}

/** Fraction of the callers' commands that have an idempotency key. */
const WITH_ID = 0.25;

/** Slower calls are written to the trace. */
const SLOW_MS = 2_000;

/** Error codes that are allowed during faults and resharding. */
export const EXPECTED: Set<string> = new Set([
  ...["NO_LEADER", "TIMEOUT", "SHARD_TRANSITION_TIMEOUT", "CLOSED", "NOT_ACTIVE"],
  "ABORTED",
]);

export function isExpected(error: unknown): error is RaftKVError {
  return error instanceof RaftKVError && EXPECTED.has(error.code);
}

/** Sends commands and queries, and records their outcomes. */
export class Calls {
  readonly all: Call[] = [];
  readonly pending = new Set<Call>();
  /** The highest latency of a settled call, in milliseconds. */
  slowest = 0;
  queries = 0;
  readonly failures = new Map<string, number>();
  /** Commands with idempotency keys that were, or may have been, applied. */
  readonly toRepeat: Call[] = [];
  repeated = 0;
  /** Called for each slow call. */
  slow: (call: Call) => void = () => undefined;
  private readonly acknowledged = new Map<string, Set<string>>();
  private readonly time: VirtualTime;
  private readonly codes: readonly string[];

  /** `codes` are allowed in addition to the expected ones. */
  constructor(time: VirtualTime, codes: readonly string[] = []) {
    this.time = time;
    this.codes = codes;
  }

  /** Sends a command. Resolves to whether it was acknowledged. */
  async command(
    keyspace: IdKeyspace,
    process: string,
    key: string,
    options?: CallOptions,
    way: { readonly mayHaveId?: boolean | undefined; readonly fails?: boolean | undefined } = {},
  ): Promise<boolean> {
    const begun = this.time.now;
    const { mayHaveId = false, fails = false } = way;
    const id = `${process}#${this.all.length}${fails ? FAILING : ""}`;
    const hasId = mayHaveId && !fails && this.time.chance(WITH_ID);
    const call: Call = { id, key, process, begun, outcome: "pending", hasId, isRepeated: false };
    this.all.push(call);
    this.pending.add(call);
    try {
      call.result = await keyspace.command(key, id, hasId ? { ...options, id } : options);
      this.tookEffect(call);
    } catch (error) {
      const hasFailed = error instanceof RaftKVError && error.code === "COMMAND_FAILED" && fails;
      // Commands with an explicit timeout may be cancelled by load shedding.
      const isCancelled =
        error instanceof RaftKVError &&
        error.code === "OVERLOADED" &&
        options?.timeout !== undefined;
      const outcome = hasFailed
        ? "not applied"
        : isCancelled
          ? error.outcome
          : this.recordFailure(error);
      call.outcome = outcome === "not applied" ? outcome : "unknown";
    }
    this.pending.delete(call);
    if (call.outcome !== "not applied") this.mayRepeat(call);
    this.slowest = Math.max(this.slowest, this.time.now - begun);
    if (this.time.now - begun > SLOW_MS) this.slow(call);
    return call.outcome === "acknowledged";
  }

  /** Repeats a command and checks that it returns the first result. */
  async repeat(keyspace: IdKeyspace, call: Call): Promise<void> {
    const { id, key } = call;
    call.isRepeated = true;
    try {
      const result = await keyspace.command(key, id, { id });
      this.repeated++;
      call.result ??= result;
      if (result !== call.result) {
        this.time.fail(new Error(`${id} returned ${call.result}, and then ${result}`));
      }
      this.tookEffect(call);
    } catch (error) {
      this.recordFailure(error);
    }
  }

  private tookEffect(call: Call): void {
    call.outcome = "acknowledged";
    this.acknowledge(call.key, call.id);
  }

  private acknowledge(key: string, id: string): void {
    this.acknowledged.set(key, (this.acknowledged.get(key) ?? new Set<string>()).add(id));
  }

  private mayRepeat(call: Call): void {
    if (call.hasId) this.toRepeat.push(call);
  }

  /** The commands on a key that some client knows to be applied. */
  acknowledgedOn(key: string): Set<string> {
    return new Set(this.acknowledged.get(key));
  }

  /** Queries a key and checks that the result is not stale. */
  async query(keyspace: IdKeyspace, key: string): Promise<Ids | undefined> {
    const before = this.acknowledgedOn(key);
    const begun = this.time.now;
    try {
      const found = (await keyspace.query(key, "get")) ?? [];
      this.queries++;
      this.observed(key, before, found);
      return found;
    } catch (error) {
      this.recordFailure(error);
      return undefined;
    } finally {
      this.slowest = Math.max(this.slowest, this.time.now - begun);
    }
  }

  /** Checks a read against the commands known before it. What it shows counts as acknowledged. */
  observed(key: string, before: ReadonlySet<string>, found: Ids): void {
    checkVisible(key, before, found);
    for (const id of found) this.acknowledge(key, id);
  }

  /** Marks the pending calls of a crashed process as having an unknown outcome. */
  died(process: string): void {
    for (const call of this.pending) {
      if (call.process !== process) continue;
      call.outcome = "unknown";
      this.pending.delete(call);
      this.mayRepeat(call);
    }
  }

  private recordFailure(error: unknown): string | undefined {
    if (!(error instanceof RaftKVError && (this.codes.includes(error.code) || isExpected(error)))) {
      this.time.fail(error);
      throw error;
    }
    this.failures.set(error.code, (this.failures.get(error.code) ?? 0) + 1);
    return error.outcome;
  }
}
