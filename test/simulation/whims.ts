/**
 * Keys, and a consensus group, whose functions do something else each time they run (`whim.ts`). Each run is noted, and
 * its result names it: so the log says which ones count. `invariants/explained.ts` and `shown.ts` judge by that.
 */
import type { RaftFleetFunctions } from "../../ts/api/raft-fleet.ts";
import { RaftKVError } from "../../ts/errors.ts";
import type { CommandOptions } from "../../ts/index.ts";
import type { Expiry } from "../../ts/shard/expiry.ts";
import type { CommandContext, LeaderHook, ValuePerKey } from "../../ts/shard/module.ts";
import { EXPECTED, type IdKeyspace } from "./calls.ts";
import { ABSENT, Explained, type Run, type Stage } from "./invariants/explained.ts";
import { Shown } from "./invariants/shown.ts";
import { ALL } from "./sweeps.ts";
import { type Owner, VirtualTime } from "./virtual-time.ts";
import { describe, moveTimes, nextValue, spoil } from "./whim.ts";

/** The name of the group, which stands for a key here. */
export const GROUP = "whims";
export const WHIM_KEYS: readonly string[] = ["a", "b", "c"].map((name) => `whim-${name}`);
/** Finds the numbers of runs in results. */
export const RESULTS = /<run (\d+)>/g;

/** How long values live after each use, in runs whose keyspace says so, in milliseconds. */
const LIFE_MS = 300;
/** How many functions fail: one of these. */
const FAILED: readonly number[] = [0.03, 0.1, 0.3];
const REMOVE = "remove";
/** What a hook has where the others have none. */
const ALONE = ["onAlarm", "onValueExpired", "onCommandCommitted", undefined] as const;
/** How many calls of such a hook fail, if they are made until they succeed. */
const ALONE_FAILED = 0.5;

type Module = ValuePerKey<unknown, string, string, unknown, "get", unknown>;
type Hook = LeaderHook<unknown, string, string, unknown, "get", unknown>;

/** A node, as far as calls are made at it. */
export interface Place {
  readonly owner: Owner;
  readonly keyspace: IdKeyspace | undefined;
  readonly fleet: RaftFleetFunctions | undefined;
}

/** See the head of this file. */
export class Whims {
  readonly explained: Explained;
  readonly shown: Shown;
  /** Those of the keyspace. */
  readonly options: { readonly expiry?: Expiry };
  /** From then on alarms set no further ones, and do not fail. */
  isQuiet = false;
  private readonly time: VirtualTime;
  private readonly notApplied: string[] = [];
  /** Keys whose last alarm has failed: the next one does not, or it would come ever later. */
  private readonly failing = new Set<string>();
  private readonly failed: number;
  private readonly alone: (typeof ALONE)[number];
  private readonly isAloneUntilDone: boolean;
  /** Has each process another such hook, as in a deployment? Then none hears of everything. */
  private readonly isMixed: boolean;
  private count = 0;

  constructor(time: VirtualTime, seed: number) {
    // Runs whose replicas run the commands have no whims, and the seed's own chance is left to them.
    const chance = new VirtualTime(-seed);
    const isExpiring = chance.chance(0.4);
    this.time = time;
    this.failed = chance.pick(FAILED)!;
    this.alone = chance.pick(ALONE);
    this.isAloneUntilDone = chance.chance(0.5);
    this.isMixed = chance.chance(0.3);
    this.options = isExpiring ? { expiry: { after: LIFE_MS, since: "use" } } : {};
    this.explained = new Explained((key) => (isExpiring && key !== GROUP ? LIFE_MS : 0));
    this.shown = new Shown(this.explained, (problem) => time.fail(new Error(problem)));
  }

  /** The module of all keys. Others begin without an end, whatever the keyspace says. */
  module<Others>(given: Others): Others {
    const others = given as Module;
    const module: Module = {
      command: (value, size, key, id, context) => {
        if (WHIM_KEYS.includes(key)) {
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
        WHIM_KEYS.includes(key)
          ? [describe(value), 1]
          : others.query(value, size, key, arg, context),
      alarm: (value, size, key, name, context) =>
        WHIM_KEYS.includes(key)
          ? this.run(key, "alarm", name, value, size, context)
          : others.alarm!(value, size, key, name, context),
    };
    return module as Others;
  }

  /** The hook of all keys. Where the others have none, it may have one function alone. */
  hook<Others>(given: Others): Others {
    const { shown, time, isMixed } = this;
    const alone = isMixed ? time.pick(ALONE) : this.alone;
    const untilDone = isMixed ? time.chance(0.5) : this.isAloneUntilDone;
    const others = (given as Hook | null) ?? { untilDone };
    const hook: Hook = {
      ...others,
      onCommandCommitted: (...command) => {
        const [before, , key, id, result, after] = command;
        if (!WHIM_KEYS.includes(key)) return others.onCommandCommitted?.(...command);
        if (!id.startsWith(ALL)) this.told(others.untilDone, before, result, after);
      },
      onAlarm: (...alarm) => {
        const [before, , key, name, after] = alarm;
        if (!WHIM_KEYS.includes(key)) return others.onAlarm?.(...alarm);
        shown.toldOfAlarm(key, name, describe(before), describe(after));
      },
      onValueExpired: (value, size, key) => {
        if (!WHIM_KEYS.includes(key)) return others.onValueExpired?.(value, size, key);
        shown.toldOfEnd(key, describe(value));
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
      this.told(untilDone, before, result, after);
    const config = like === null ? { module } : { module, hook: { untilDone, onCommandCommitted } };
    try {
      await fleet.addConsensusGroup(GROUP, 3, config);
    } catch (error) {
      if (!(error instanceof RaftKVError) || error.code !== "ALREADY_ADDED") throw error;
    }
  }

  /** Asks for a key, or calls some commands on it, which somebody at another place may repeat. */
  async call(place: Place, other: Place): Promise<void> {
    const { time } = this;
    const key = time.pick([GROUP, ...WHIM_KEYS])!;
    if (time.chance(0.4)) return this.ask(place, key);
    const sent: Promise<Run | undefined>[] = [];
    for (let left = time.pick([1, 1, 3, 6])!; left > 0; left--) {
      const id = `whim ${++this.count}`;
      const hasId = time.chance(0.2);
      if (hasId && time.chance(0.5)) void this.repeat(other, key, id);
      const run = this.command(place, key, id, hasId);
      // Nobody knows when the repetition comes.
      sent.push(hasId ? run.then(() => undefined) : run);
      if (time.chance(0.2)) await time.pause(place.owner, time.between(0, 5));
    }
    const runs = (await Promise.all(sent)).filter((run) => run !== undefined);
    const early = runs.find((run, at) => at > 0 && run.place! < runs[at - 1]!.place!);
    if (early !== undefined) time.fail(new Error(`${early.id} overtook another on ${key}`));
    void time.as(other.owner, () => this.ask(other, key));
  }

  /** Long after the last call: all lives and alarms are over. Removes the keys. `isTold`: there are hooks. */
  async finish(keyspace: IdKeyspace, isTold: boolean): Promise<void> {
    const applied = this.notApplied.find((id) => this.explained.counted.has(id));
    if (applied !== undefined) throw new Error(`${applied} was said to be not applied`);
    const { counted, rung, ended } = this.explained;
    const alone = this.isMixed ? undefined : this.alone;
    if (isTold) this.shown.checkTold(counted.keys());
    if (isTold || alone === "onAlarm") this.shown.checkTold(rung);
    if (isTold || alone === "onValueExpired") this.shown.checkTold(ended);
    for (const key of WHIM_KEYS) {
      const { ends, alarms } = this.explained.of(key).at(-1)!;
      if (ends !== 0 || Object.keys(alarms).length > 0) {
        throw new Error(`the end or an alarm of ${key} never came`);
      }
      await keyspace.command(key, `${REMOVE} ${key}`);
    }
  }

  /** A group's commands have no context. */
  private run(
    key: string,
    kind: Run["kind"],
    id: string,
    value: unknown,
    size: number,
    context: CommandContext | null,
  ): [string, number, unknown, number] {
    const { time, isQuiet, failing } = this;
    const run: Run = {
      key,
      kind,
      id,
      now: context?.now ?? 0,
      given: stageOf(value, size, context),
    };
    const number = this.explained.runs.push(run) - 1;
    if (context !== null && !isQuiet) moveTimes(time, context, kind === "alarm");
    let next = id.startsWith(REMOVE) ? undefined : nextValue(time, value, number);
    const mayFail = !isQuiet && !(kind === "alarm" && failing.delete(key));
    if (mayFail && time.chance(this.failed)) {
      if (kind === "alarm") failing.add(key);
      next = spoil(time, next);
    }
    if (context !== null && next === value && describe(next) === run.given.value) {
      context.unchanged = time.chance(0.5);
    }
    const nextSize = context === null ? 0 : time.pick([size, size, 1, 2])!;
    run.left = next === undefined ? ABSENT : stageOf(next, nextSize, context);
    return [`<run ${number}>`, 1, next, nextSize];
  }

  private told(
    untilDone: boolean | undefined,
    before: unknown,
    result: unknown,
    after: unknown,
  ): void {
    // Without `untilDone` a large Map is not copied.
    const isCopy = untilDone === true || !(before instanceof Map) || before !== after;
    this.shown.told(this.runOf(result), isCopy ? describe(before) : null, describe(after));
  }

  private runOf(result: unknown): Run {
    return this.explained.runs[Number(String(result).replace(RESULTS, "$1"))]!;
  }

  private async repeat(place: Place, key: string, id: string): Promise<void> {
    await this.time.pause(place.owner, this.time.between(0, this.time.pick([2, 500])!));
    await this.command(place, key, id, true);
  }

  private async command(
    place: Place,
    key: string,
    id: string,
    hasId: boolean,
  ): Promise<Run | undefined> {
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

  private async ask({ keyspace, fleet }: Place, key: string): Promise<void> {
    if (keyspace === undefined) return;
    const consistency = this.time.pick(["stale", "linearizable", "linearizable"] as const)!;
    const judge = this.shown.asks(key, consistency === "stale");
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

function stageOf(value: unknown, size: number, context: CommandContext | null): Stage {
  return {
    value: describe(value),
    size,
    ends: context?.endsAt ?? 0,
    alarms: { ...context?.alarms },
  };
}
