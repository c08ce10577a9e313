/** Bulk commands on all keys of a keyspace or shard. */

import { type KeyFailure, RaftKVError } from "../../base/errors.ts";
import { overloaded } from "../../base/flow/budget.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { BULK_FAILURES_MAX } from "../../base/limits.ts";
import { asError, type CallSettings, callError, withOutcome } from "../../calls/call.ts";
import { groupRoute, NO_KEY } from "../../calls/write/requests.ts";
import type { KeyspaceEntry } from "../../cluster/directory/state.ts";
import { describeKey } from "../../shard/module/describe-key.ts";
import { functionIn } from "../../shard/module/failed-function.ts";
import { schemaFailureIn } from "../../shard/module/schema-refusal.ts";
import {
  type BulkCounts,
  type ClearCommand,
  type KeyBounds,
  type ShardCommand,
  type ShardReply,
  shardCommand,
} from "../../shard/protocol/requests.ts";
import type { HashRange } from "../../shard/protocol/status.ts";
import type { Core } from "../core/core.ts";

/** Time that a bulk command waits for capacity in the hook backlog. */
const HOOK_BACKLOG_WAIT_MS = 30_000;
/** Concurrent shards of a bulk command, per node. Other calls wait for one step of each. */
export const BULK_SHARDS_PER_NODE = 2;

/** Poll interval while the hook backlog is full. */
const HOOK_POLL_MS = 20;

/** A command's argument, and the keys to run it on if not all. */
interface BulkWork {
  readonly argument: unknown;
  readonly bounds?: KeyBounds | undefined;
}

/**
 * Runs a command exactly once on each key that exists throughout, even during splits and merges. It
 * walks the hash space in steps, and routes each step to the current owner.
 */
export class BulkCommands {
  private readonly core: Core;
  private readonly missing: (keyspace: string) => RaftKVError;

  constructor(core: Core, missing: (keyspace: string) => RaftKVError) {
    this.core = core;
    this.missing = missing;
  }

  /** Runs the command on a whole keyspace, a few shards at a time. Returns the keys changed. */
  async command(keyspace: KeyspaceEntry, work: BulkWork, call: CallSettings): Promise<number> {
    const total = new BulkTotal();
    const left = [...keyspace.shards];
    const failed: RaftKVError[] = [];
    const begin = (count: number): Promise<unknown> =>
      Promise.all(
        left.splice(0, count).map((shard) =>
          this.walk(keyspace, shard, work, call, total).then(
            () => begin(1),
            (error) => {
              failed.push(asError(error));
              // Start all remaining shards: in sequence, each could take its full timeout to fail.
              return begin(left.length);
            },
          ),
        ),
      );
    await begin(BULK_SHARDS_PER_NODE * Math.max(1, this.core.fleet.nodes.size));
    const [error] = failed;
    if (error === undefined) return total.conclude(keyspace.name);
    const nothing = failed.length === keyspace.shards.length;
    const untouched = nothing && failed.every(({ outcome }) => outcome === "not applied");
    throw withOutcome(error, untouched ? "not applied" : "unknown");
  }

  /** Runs the command on the keys in a hash range. Returns the number of keys changed. */
  async commandWithin(
    keyspace: KeyspaceEntry,
    range: HashRange,
    work: BulkWork,
    call: CallSettings,
  ): Promise<number> {
    const total = new BulkTotal();
    await this.walk(keyspace, range, work, call, total);
    return total.conclude(keyspace.name);
  }

  private async walk(
    keyspace: KeyspaceEntry,
    { start, end }: HashRange,
    work: BulkWork,
    call: CallSettings,
    total: BulkTotal,
  ): Promise<void> {
    const deadline = new Deadline(HOOK_BACKLOG_WAIT_MS);
    // Each step's timeout is extended by the previous step's duration. Otherwise a growing queue
    // would leave the work half done.
    let { timeout } = call;
    for (let from = start; from < end;) {
      const command = shardCommand.allWithin(work.argument, { start: from, end }, work.bounds);
      const begun = performance.now();
      try {
        const reply = (await this.send(keyspace, from, command, {
          ...call,
          timeout,
        })) as ShardReply;
        if (reply.type !== "covered" || reply.counts === undefined)
          throw new Error(`a shard answered with ${reply.type}`);
        total.add(reply.counts);
        timeout = call.timeout + (performance.now() - begun) / (call.retry + 1);
        // No progress means that the hook backlog is full.
        if (reply.end === from) await waitForHook(keyspace.name, deadline, call.signal);
        else deadline.renew();
        from = reply.end;
      } catch (error) {
        throw withPartialOutcome(asError(error), from > start);
      }
    }
  }

  /** Sends one step to the shard that owns a hash, following moves. */
  async send(
    keyspace: KeyspaceEntry,
    hash: number,
    command: ShardCommand | ClearCommand,
    call: CallSettings,
  ): Promise<unknown> {
    const { engine, client } = this.core;
    const route = () => {
      // The client also calls this during shutdown, and a closed engine throws.
      const group = engine.isEnding ? null : engine.findGroup(keyspace.number, hash);
      return group === null ? undefined : groupRoute(group);
    };
    if (engine.isEnding) throw callError("CLOSED", "not applied", { keyspace: keyspace.name });
    const first = route();
    if (first === undefined) throw this.missing(keyspace.name);
    const place = { keyspace: keyspace.number, hash, route };
    return client.command(first, NO_KEY, command, { ...call, place, isOwn: true });
  }
}

/** The sum of the steps' counts. */
class BulkTotal {
  private changed = 0;
  private failed = 0;
  private readonly failures: KeyFailure[] = [];

  add(counts: BulkCounts): void {
    this.changed += counts.changed;
    this.failed += counts.failed;
    this.failures.push(...counts.failures.slice(0, BULK_FAILURES_MAX - this.failures.length));
  }

  /** Returns the number of changed keys. @throws If any key has failed. */
  conclude(keyspace: string): number {
    const { changed, failed } = this;
    const schemas = this.failures.map(({ message }) => schemaFailureIn(message));
    const failures = this.failures.map((failure, at): KeyFailure => {
      const schema = schemas[at];
      return schema
        ? { ...failure, message: schema.message, issues: schema.details.issues }
        : failure;
    });
    const [first] = failures;
    if (first === undefined) return changed;
    const message =
      `The command failed on ${failed} of the keys of keyspace ${keyspace} and changed ${changed}. ` +
      `The failed keys are unchanged: see "failures", and fix the command or their values. ` +
      `The first is ${describeKey(first.key)}: ${first.message}`;
    const outcome = changed === 0 ? "not applied" : "unknown";
    const schema = schemas.every((it) => it?.code === schemas[0]?.code) ? schemas[0] : undefined;
    const details = {
      keyspace,
      outcome,
      function: functionIn(first.message),
      ...schema?.details,
    } as const;
    const error = new RaftKVError(schema?.code ?? "COMMAND_FAILED", message, details);
    throw Object.assign(error, { changed, failed, failures });
  }
}

/** Pauses for the hook to catch up. @throws `OVERLOADED` after the deadline */
function waitForHook(keyspace: string, deadline: Deadline, signal?: AbortSignal): Promise<void> {
  if (!deadline.isOver()) return pause(HOOK_POLL_MS, signal);
  const message = `the hook backlog of keyspace ${keyspace} is full: check the "warning" events, and retry once the hook succeeds`;
  throw overloaded("hook_backlog", message, { keyspace });
}

/** Marks the outcome as unknown if earlier steps were applied. */
function withPartialOutcome(error: RaftKVError, begun: boolean): RaftKVError {
  return begun ? withOutcome(error, "unknown") : error;
}
