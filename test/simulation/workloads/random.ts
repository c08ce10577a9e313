/** The workload of non-deterministic module functions, on a few keys and a consensus group. */

import { RaftKVError } from "../../../ts/base/errors.ts";
import type { CommandOptions } from "../../../ts/index.ts";
import type { RaftFleetFunctions } from "../../../ts/node/api/raft-fleet.ts";
import type { Expiry } from "../../../ts/shard/module/expiry.ts";
import type { CommandContext, LeaderHook, ValuePerKey } from "../../../ts/shard/module/module.ts";
import { EXPECTED, type IdKeyspace } from "../calls.ts";
import { ObservationChecker } from "../invariants/committed-reads.ts";
import {
  ABSENT,
  type Execution,
  ExecutionChecker,
  type KeyState,
} from "../invariants/serial-execution.ts";
import { type Owner, VirtualTime } from "../virtual-time.ts";
import { ALL } from "./bulk.ts";
import { describe, moveTimes, mutateAndFail, nextValue } from "./random-actions.ts";

/** The group's name, which the checkers treat as a key. */
export const GROUP = "whims";
export const RANDOM_KEYS: readonly string[] = ["a", "b", "c"].map((name) => `whim-${name}`);
/** Extracts execution numbers from results. */
export const RESULTS = /<run (\d+)>/g;

/** The sliding TTL, in runs that have one. */
const TTL_MS = 300;
/** Failure rates to choose from. */
const FAILED: readonly number[] = [0.03, 0.1, 0.3];
const REMOVE = "remove";
/** The single hook callback used when the other workloads have no hook. */
const ALONE = ["onAlarm", "onValueExpired", "onCommandCommitted", undefined] as const;
/** The failure rate of that callback with `untilDone`. */
const ALONE_FAILED = 0.5;

type Module = ValuePerKey<unknown, string, string, unknown, "get", unknown>;
type Hook = LeaderHook<unknown, string, string, unknown, "get", unknown>;

/** A node that clients call. */
export interface ClientNode {
  readonly owner: Owner;
  readonly keyspace: IdKeyspace | undefined;
  readonly fleet: RaftFleetFunctions | undefined;
}

/**
 * Records every execution and puts its number in the result, so that the log shows which ones
 * committed. `ExecutionChecker` and `ObservationChecker` rely on this.
 */
export class RandomWorkload {
  readonly executions: ExecutionChecker;
  readonly shown: ObservationChecker;
  /** The keyspace options. */
  readonly options: { readonly expiry?: Expiry };
  /** Once set, alarms neither re-arm nor fail. */
  isQuiet = false;
  private readonly time: VirtualTime;
  private readonly notApplied: string[] = [];
  /** Keys whose last alarm failed. The next attempt succeeds, to bound the backoff. */
  private readonly failing = new Set<string>();
  private readonly failed: number;
  private readonly alone: (typeof ALONE)[number];
  private readonly isAloneUntilDone: boolean;
  /** Whether hooks differ between processes, as during a deployment. None then gets every event. */
  private readonly isMixed: boolean;
  private count = 0;

  constructor(time: VirtualTime, seed: number) {
    // A separate random stream keeps these choices from changing the rest of the run.
    const chance = new VirtualTime(-seed);
    const isExpiring = chance.chance(0.4);
    this.time = time;
    this.failed = chance.pick(FAILED)!;
    this.alone = chance.pick(ALONE);
    this.isAloneUntilDone = chance.chance(0.5);
    this.isMixed = chance.chance(0.3);
    this.options = isExpiring ? { expiry: { after: TTL_MS, since: "use" } } : {};
    this.executions = new ExecutionChecker((key) => (isExpiring && key !== GROUP ? TTL_MS : 0));
    this.shown = new ObservationChecker(this.executions, (problem) =>
      time.fail(new Error(problem)),
    );
  }

  /** Wraps the keyspace's module. Other workloads' keys start without the default TTL. */
  module<Others>(given: Others): Others {
    const others = given as Module;
    const module: Module = {
      command: (value, size, key, id, context) => {
        if (RANDOM_KEYS.includes(key)) {
          return this.run(
            key,
            id.startsWith(ALL) ? "all keys" : "command",
            id,
            value,
            size,
            context,
          );
        }
        if (value === undefined) context.endsAt = undefined;
        return others.command(value, size, key, id, context);
      },
      query: (value, size, key, arg, context) =>
        RANDOM_KEYS.includes(key)
          ? [describe(value), 1]
          : others.query(value, size, key, arg, context),
      alarm: (value, size, key, name, context) =>
        RANDOM_KEYS.includes(key)
          ? this.run(key, "alarm", name, value, size, context)
          : others.alarm!(value, size, key, name, context),
    };
    return module as Others;
  }

  /** Wraps the keyspace's hook. If there is none, may return one with a single callback. */
  hook<Others>(given: Others): Others {
    const { shown, time, isMixed } = this;
    const alone = isMixed ? time.pick(ALONE) : this.alone;
    const untilDone = isMixed ? time.chance(0.5) : this.isAloneUntilDone;
    const others = (given as Hook | null) ?? { untilDone };
    const hook: Hook = {
      ...others,
      onCommandCommitted: (...command) => {
        const [before, , key, id, result, after] = command;
        if (!RANDOM_KEYS.includes(key)) return others.onCommandCommitted?.(...command);
        if (!id.startsWith(ALL)) this.checkCommandEvent(others.untilDone, before, result, after);
      },
      onAlarm: (...alarm) => {
        const [before, , key, name, after] = alarm;
        if (!RANDOM_KEYS.includes(key)) return others.onAlarm?.(...alarm);
        shown.checkAlarmEvent(key, name, describe(before), describe(after));
      },
      onValueExpired: (value, size, key) => {
        if (!RANDOM_KEYS.includes(key)) return others.onValueExpired?.(value, size, key);
        shown.checkExpiryEvent(key, describe(value));
      },
    };
    if (given !== null) return hook as Others;
    if (alone === undefined) return null as Others;
    const hear = (...heard: never[]) => {
      const fails = others.untilDone && !this.isQuiet && time.chance(ALONE_FAILED);
      if (fails) throw new Error("this call fails");
      (hook[alone] as (...heard: never[]) => void)(...heard);
    };
    return { ...others, [alone]: hear } as Others;
  }

  /** Adds the group, or binds its code, with a hook like that of the keyspace. */
  async addGroup(fleet: RaftFleetFunctions, like: Pick<Hook, "untilDone"> | null): Promise<void> {
    const module = {
      init: () => undefined,
      command: (state: unknown, id: string): [unknown, unknown] => {
        const [result, , next] = this.run(GROUP, "command", id, state, 0, null);
        return [result, next];
      },
      query: describe,
    };
    const untilDone = like?.untilDone;
    const onCommandCommitted = (before: unknown, _id: string, result: unknown, after: unknown) =>
      this.checkCommandEvent(untilDone, before, result, after);
    const config = like === null ? { module } : { module, hook: { untilDone, onCommandCommitted } };
    try {
      await fleet.addConsensusGroup(GROUP, 3, config);
    } catch (error) {
      if (!(error instanceof RaftKVError) || error.code !== "ALREADY_ADDED") throw error;
    }
  }

  /** Queries a key or sends commands, some of which are repeated on the `other` node. */
  async call(place: ClientNode, other: ClientNode): Promise<void> {
    const { time } = this;
    const key = time.pick([GROUP, ...RANDOM_KEYS])!;
    if (time.chance(0.4)) return this.ask(place, key);
    const sent: Promise<Execution | undefined>[] = [];
    for (let left = time.pick([1, 1, 3, 6])!; left > 0; left--) {
      const id = `whim ${++this.count}`;
      const hasId = time.chance(0.2);
      if (hasId && time.chance(0.5)) void this.repeat(other, key, id);
      const run = this.command(place, key, id, hasId);
      // A repeated command has no defined position in the call order.
      sent.push(hasId ? run.then(() => undefined) : run);
      if (time.chance(0.2)) await time.pause(place.owner, time.between(0, 5));
    }
    const runs = (await Promise.all(sent)).filter((run) => run !== undefined);
    const early = runs.find((run, at) => at > 0 && run.place! < runs[at - 1]!.place!);
    if (early !== undefined) time.fail(new Error(`${early.id} overtook another on ${key}`));
    void time.as(other.owner, () => this.ask(other, key));
  }

  /** Checks that all expiries, alarms and hook events have happened, then deletes the keys. */
  async finish(keyspace: IdKeyspace, hasHooks: boolean): Promise<void> {
    const applied = this.notApplied.find((id) => this.executions.committed.has(id));
    if (applied !== undefined) throw new Error(`${applied} was reported as not applied`);
    const { committed: counted, fired, expired: ended } = this.executions;
    const alone = this.isMixed ? undefined : this.alone;
    if (hasHooks) this.shown.checkHookEvents(counted.keys());
    if (hasHooks || alone === "onAlarm") this.shown.checkHookEvents(fired);
    if (hasHooks || alone === "onValueExpired") this.shown.checkHookEvents(ended);
    for (const key of RANDOM_KEYS) {
      const { ends, alarms } = this.executions.of(key).at(-1)!;
      if (ends !== 0 || Object.keys(alarms).length > 0) {
        throw new Error(`the end or an alarm of ${key} never fired`);
      }
      await keyspace.command(key, `${REMOVE} ${key}`);
    }
  }

  /** A group's commands have no context. */
  private run(
    key: string,
    kind: Execution["kind"],
    id: string,
    value: unknown,
    size: number,
    context: CommandContext | null,
  ): [string, number, unknown, number] {
    const { time, isQuiet, failing } = this;
    const run: Execution = {
      key,
      kind,
      id,
      now: context?.now ?? 0,
      given: stageOf(value, size, context),
    };
    const number = this.executions.runs.push(run) - 1;
    if (context !== null && !isQuiet) moveTimes(time, context, kind === "alarm");
    let next = id.startsWith(REMOVE) ? undefined : nextValue(time, value, number);
    const mayFail = !isQuiet && !(kind === "alarm" && failing.delete(key));
    if (mayFail && time.chance(this.failed)) {
      if (kind === "alarm") failing.add(key);
      next = mutateAndFail(time, next);
    }
    if (context !== null && next === value && describe(next) === run.given.value) {
      context.unchanged = time.chance(0.5);
    }
    const nextSize = context === null ? 0 : time.pick([size, size, 1, 2])!;
    run.left = next === undefined ? ABSENT : stageOf(next, nextSize, context);
    return [`<run ${number}>`, 1, next, nextSize];
  }

  private checkCommandEvent(
    untilDone: boolean | undefined,
    before: unknown,
    result: unknown,
    after: unknown,
  ): void {
    // Without `untilDone` a large Map is not copied.
    const isCopy = untilDone === true || !(before instanceof Map) || before !== after;
    this.shown.checkCommandEvent(
      this.runOf(result),
      isCopy ? describe(before) : null,
      describe(after),
    );
  }

  private runOf(result: unknown): Execution {
    return this.executions.runs[Number(String(result).replace(RESULTS, "$1"))]!;
  }

  private async repeat(place: ClientNode, key: string, id: string): Promise<void> {
    await this.time.pause(place.owner, this.time.between(0, this.time.pick([2, 500])!));
    await this.command(place, key, id, true);
  }

  private async command(
    place: ClientNode,
    key: string,
    id: string,
    hasId: boolean,
  ): Promise<Execution | undefined> {
    const { keyspace, fleet } = place;
    if (keyspace === undefined || this.isQuiet) return undefined;
    const options: CommandOptions = hasId ? { id } : {};
    try {
      const run = this.runOf(await (key === GROUP ? fleet! : keyspace).command(key, id, options));
      this.shown.acknowledged(id, run);
      return run;
    } catch (error) {
      if (this.outcomeOf(error) === "not applied" && !hasId) this.notApplied.push(id);
      return undefined;
    }
  }

  private async ask({ keyspace, fleet }: ClientNode, key: string): Promise<void> {
    if (keyspace === undefined) return;
    const consistency = this.time.pick(["stale", "linearizable", "linearizable"] as const)!;
    const judge = this.shown.beginQuery(key, consistency === "stale");
    try {
      const found = await (key === GROUP ? fleet! : keyspace).query(key, "get", { consistency });
      judge(String(found ?? ""));
    } catch (error) {
      this.outcomeOf(error);
    }
  }

  private outcomeOf(error: unknown): string | undefined {
    const codes = [...EXPECTED, "COMMAND_FAILED"];
    if (error instanceof RaftKVError && codes.includes(error.code)) return error.outcome;
    this.time.fail(error);
    return undefined;
  }
}

function stageOf(value: unknown, size: number, context: CommandContext | null): KeyState {
  return {
    value: describe(value),
    size,
    ends: context?.endsAt ?? 0,
    alarms: { ...context?.alarms },
  };
}
