/**
 * Explores every interleaving of a range transfer with client commands, lost replies, retries,
 * delayed duplicates and aborts, and checks the invariants after each step.
 *
 * Every branch continues from snapshots, so each run also covers a crash at every point. At the end
 * of a run, the logs are replayed from every snapshot taken. States seen before are pruned.
 */
import { decodeValue } from "../../../../ts/base/codec/index.ts";
import { HASH_END } from "../../../../ts/base/limits.ts";
import {
  EncodedResult,
  PARKED,
  Refusal,
  type Result,
} from "../../../../ts/replica/machine/machine.ts";
import type { ValuePerKey } from "../../../../ts/shard/module/module.ts";
import { type CopyProgress, progressAfter } from "../../../../ts/shard/protocol/copy-progress.ts";
import {
  type ChangesReply,
  type ChunkReply,
  type HandoffCertificate,
  type ShardCommand,
  shardCommand,
  shardRead,
} from "../../../../ts/shard/protocol/requests.ts";
import type { HashRange } from "../../../../ts/shard/protocol/status.ts";
import { checkAlways, checkEnd, checkOpened } from "./invariants.ts";
import {
  type CreateShard,
  hashed,
  NativeTestShard,
  type Surroundings,
  type TestShard,
} from "./shard.ts";

export interface Operation {
  readonly key: string;
  readonly kind: "append" | "unset";
  /** Where the first attempt goes: 0 the sender, 1 the receiver. */
  readonly first: 0 | 1;
}

export interface Budget {
  /** Lost replies. */
  readonly lost: number;
  /** Delayed duplicates of transfer commands. */
  readonly repeated: number;
  /** Callers that give up while their command is in flight. */
  readonly givenUp: number;
}

export interface Scenario {
  readonly sender: CreateShard;
  readonly receiver: CreateShard;
  readonly range: HashRange;
  readonly senderRange: HashRange;
  /** `null` in a split. */
  readonly receiverRange: HashRange | null;
  /** Keys that exist at the start, in the shard that owns them. */
  readonly present: readonly string[];
  readonly operations: readonly Operation[];
  readonly budget: Budget;
  readonly mayAbort: boolean;
}

/** The user's code in these tests: a list of the requests that took effect. */
const APPENDING: ValuePerKey<string[], string, { id: number; kind: string }, number> = {
  command: (previous, size, _key, { id, kind }) => {
    if (kind === "unset") return [size, 1, undefined, 0];
    return [size + 1, 1, [...(previous ?? []), `r${id}`], size + 1];
  },
  query: (value) => [value.length, 1],
};

type OperationState =
  | { readonly type: "idle" | "moved"; readonly target: 0 | 1; readonly attempts: number }
  | { readonly type: "inFlight"; readonly target: 0 | 1; readonly attempts: number }
  | { readonly type: "done"; readonly result: string }
  | { readonly type: "givenUp" };

export interface World {
  groups: [TestShard, TestShard];
  /** Position in the workflow. */
  step: string;
  cursor: number | null;
  watermark: number;
  trail: CopyProgress | undefined;
  pending: Uint8Array | null;
  certificate: HandoffCertificate | null;
  sent: { to: 0 | 1; command: ShardCommand }[];
  operations: OperationState[];
  effects: { id: number; key: string; kind: string }[];
  budget: Budget;
  snapshots: { at: 0 | 1; length: number; make: () => TestShard }[];
  trace: string[];
}

export interface Exploration {
  readonly states: number;
  readonly runs: number;
}

/** The number of the transfer that is explored. */
export const TRANSFER = 5;
/** The node that sends the operations, and the one that created the present keys. */
const [CALLER, FOUNDER] = [7, 8];

/** Four keys in hash order. All but `LOW` move, and `FIRST` is at the very start of the range. */
export const [LOW, FIRST, GONE, NEW] = ["a", "b", "c", "d"].sort(
  (one, other) => hashed(one).hash - hashed(other).hash,
) as [string, string, string, string];
const MIDDLE = hashed(FIRST).hash;

export const QUIET: Budget = { lost: 0, repeated: 0, givenUp: 0 };

export const SPLIT: Scenario = {
  sender: NativeTestShard.create,
  receiver: NativeTestShard.create,
  range: { start: MIDDLE, end: HASH_END },
  senderRange: { start: 0, end: HASH_END },
  receiverRange: null,
  present: [LOW, FIRST, GONE],
  operations: [],
  budget: QUIET,
  mayAbort: false,
};

export const MERGE: Scenario = {
  ...SPLIT,
  senderRange: SPLIT.range,
  receiverRange: { start: 0, end: MIDDLE },
};

export const APPEND: Operation = { key: FIRST, kind: "append", first: 0 };
export const UNSET: Operation = { key: GONE, kind: "unset", first: 0 };
export const CREATE: Operation = { key: NEW, kind: "append", first: 0 };
export const EARLY: Operation = { key: FIRST, kind: "append", first: 1 };

export function explore(scenario: Scenario): Exploration {
  const seen = new Set<string>();
  let runs = 0;
  const visit = (world: World): void => {
    const name = nameOf(world);
    if (seen.has(name)) return;
    seen.add(name);
    const actions = actionsOf(scenario, world);
    if (actions.length === 0) {
      checkEnd(scenario, world);
      runs++;
      return;
    }
    const clone = clonerOf(world);
    for (const action of actions) {
      const next = clone();
      next.trace.push(action.name);
      try {
        action.run(next);
        checkAlways(scenario, next);
      } catch (error) {
        throw new Error(`after ${next.trace.join(", ")}: ${(error as Error).message}`);
      }
      visit(next);
    }
  };
  visit(start(scenario));
  return { states: seen.size, runs };
}

/** Time stands still, so that runs which differ only in their length reach equal states. */
function recording(effects: World["effects"]): Surroundings {
  return {
    module: APPENDING,
    now: () => 1_000,
    committed: (key, argument) => {
      const { id, kind } = argument as { id: number; kind: string };
      effects.push({ id, key, kind });
    },
  };
}

function start(scenario: Scenario): World {
  const effects: World["effects"] = [];
  const { senderRange, receiverRange } = scenario;
  const sender = scenario.sender(11, senderRange, recording(effects));
  const receiver = scenario.receiver(12, receiverRange, recording(effects));
  scenario.present.forEach((key, number) => {
    const owner = hashed(key).hash >= senderRange.start ? sender : receiver;
    const session = { node: FOUNDER, request: number + 1, acknowledged: number + 1 };
    owner.send({ ...session, isRetry: false, key, argument: { id: 100 + number, kind: "append" } });
  });
  return {
    groups: [sender, receiver],
    step: "expect",
    trail: progressAfter(0),
    cursor: 0,
    watermark: 0,
    pending: null,
    certificate: null,
    sent: [],
    operations: scenario.operations.map(({ first }) => ({
      type: "idle",
      target: first,
      attempts: 0,
    })),
    effects,
    budget: scenario.budget,
    snapshots: [],
    trace: [],
  };
}

/** Returns a function that copies the world for each branch. */
function clonerOf(world: World): () => World {
  const cloners = world.groups.map((group) => group.cloner());
  const snapshots = [...world.snapshots];
  for (const at of [0, 1] as const) {
    const length = world.groups[at].logLength;
    if (snapshots.some((snapshot) => snapshot.at === at && snapshot.length === length)) continue;
    snapshots.push({ at, length, make: () => cloners[at]!(recording([])) });
  }
  return () => {
    const effects = [...world.effects];
    const groups = cloners.map((clone) => clone(recording(effects)));
    return {
      ...world,
      groups: groups as World["groups"],
      effects,
      snapshots: [...snapshots],
      sent: [...world.sent],
      operations: [...world.operations],
      trace: [...world.trace],
    };
  };
}

function nameOf(world: World): string {
  const { groups, step, cursor, watermark, trail, pending, operations, budget, effects } = world;
  const digests = groups.map((group) => group.digest());
  const sent = world.sent.length;
  const rest = { step, cursor, watermark, trail, operations, budget, effects, sent };
  return JSON.stringify([digests, rest, pending === null ? null : [...pending]]);
}

interface Action {
  readonly name: string;
  run(world: World): void;
}

function actionsOf(scenario: Scenario, world: World): Action[] {
  const actions: Action[] = [];
  const step = workflowAction(scenario, world);
  if (step !== null) actions.push(step);
  if (scenario.mayAbort && ["begin", "copy", "catchUp", "handOver"].includes(world.step)) {
    actions.push({
      name: "abort at sender",
      run: (next) => {
        sendStep(next, 0, shardCommand.abort(TRANSFER));
        next.pending = null;
        next.step = "abort";
      },
    });
  }
  if (world.budget.repeated > 0) {
    world.sent.forEach(({ to, command }, number) => {
      actions.push({
        name: `repeat ${number} ${command.type}`,
        run: (next) => {
          next.budget = { ...next.budget, repeated: next.budget.repeated - 1 };
          next.groups[to].tell(command);
          collect(next);
        },
      });
    });
  }
  world.operations.forEach((_, number) => {
    actions.push(...operationActions(scenario, world, number));
  });
  return actions;
}

function workflowAction(scenario: Scenario, world: World): Action | null {
  const { range } = scenario;
  const simple = (name: string, to: 0 | 1, command: ShardCommand, step: string): Action => ({
    name,
    run: (next) => {
      const reply = sendStep(next, to, command);
      if (reply instanceof Refusal) throw new Error(`${name} was refused: ${reply.message}`);
      next.step = step;
    },
  });
  switch (world.step) {
    case "expect":
      return simple("expect", 1, shardCommand.expect(TRANSFER, range, 11), "begin");
    case "begin":
      return {
        name: "begin",
        run: (next) => {
          const reply = sendStep(next, 0, shardCommand.begin(TRANSFER, range, 12));
          if (reply instanceof Refusal || reply.type !== "begun") throw new Error("no begin");
          next.watermark = reply.watermark;
          next.cursor = range.start;
          next.step = "copy";
        },
      };
    case "copy":
      return world.pending === null ? readChunk(scenario) : installPending();
    case "catchUp":
    case "drain":
      return world.pending === null ? readChanges(scenario) : installPending();
    case "handOver":
      return handOverAction();
    case "open":
      return openAction();
    case "finish":
      return simple("finish", 0, shardCommand.finish(TRANSFER), "over");
    case "abort":
      return simple("abort at receiver", 1, shardCommand.abort(TRANSFER), "over");
    default:
      return null;
  }
}

function isMigration({ sender, receiver }: Scenario): boolean {
  return sender !== receiver;
}

function readChunk(scenario: Scenario): Action {
  return {
    name: "read chunk",
    run: (next) => {
      const read = shardRead.chunk(TRANSFER, next.cursor as number, 1, isMigration(scenario));
      const reply = next.groups[0].read({ ...read, trail: next.trail }) as ChunkReply;
      next.pending = reply.entries;
      next.cursor = reply.cursor;
      next.trail = reply.trail;
    },
  };
}

function readChanges(scenario: Scenario): Action {
  return {
    name: "read changes",
    run: (next) => {
      const read = shardRead.changes(TRANSFER, next.watermark, 1, isMigration(scenario));
      const trail = next.trail ?? progressAfter(next.watermark);
      const reply = next.groups[0].read({ ...read, trail }) as ChangesReply;
      next.watermark = reply.watermark;
      next.trail = reply.trail;
      if (reply.count > 0) next.pending = reply.entries;
      else if (next.step === "catchUp") next.step = "handOver";
      else if (reply.left === 0) next.step = "open";
    },
  };
}

function installPending(): Action {
  return {
    name: "install",
    run: (next) => {
      sendStep(next, 1, shardCommand.install(TRANSFER, next.pending as Uint8Array));
      next.pending = null;
      if (next.step === "copy" && next.cursor === null) next.step = "catchUp";
      // One round suffices before the handoff: later changes are read from the frozen range.
      else if (next.step === "catchUp") next.step = "handOver";
    },
  };
}

function handOverAction(): Action {
  return {
    name: "hand over",
    run: (next) => {
      const reply = sendStep(next, 0, shardCommand.handOver(TRANSFER));
      if (reply instanceof Refusal || reply.type !== "handedOver") throw new Error("no hand-over");
      next.certificate = reply.certificate;
      next.step = "drain";
    },
  };
}

function openAction(): Action {
  return {
    name: "open",
    run: (next) => {
      const certificate = next.certificate as HandoffCertificate;
      const reply = sendStep(next, 1, shardCommand.open(TRANSFER, certificate));
      if (reply instanceof Refusal) throw new Error(`open was refused: ${reply.message}`);
      checkOpened(next);
      next.step = "finish";
    },
  };
}

function sendStep(world: World, to: 0 | 1, command: ShardCommand) {
  world.sent.push({ to, command });
  const reply = world.groups[to].tell(command);
  collect(world);
  return reply;
}

function operationActions(scenario: Scenario, world: World, number: number): Action[] {
  const state = world.operations[number] as OperationState;
  const { key } = scenario.operations[number] as Operation;
  if (state.type === "done" || state.type === "givenUp") return [];
  // The client holds a key's later commands back while an earlier one has to be retried.
  const holds = world.operations.some(
    ({ type }, earlier) =>
      earlier < number &&
      scenario.operations[earlier]!.key === key &&
      type !== "done" &&
      type !== "givenUp",
  );
  if (holds) return [];
  const actions: Action[] = [];
  const isParked = state.type === "inFlight";
  const attempt = (target: 0 | 1, isLost: boolean): void => {
    actions.push({
      name: `send ${number} to ${target}${isLost ? ", answer lost" : ""}`,
      run: (next) => {
        const cost = (isParked ? 1 : 0) + (isLost ? 1 : 0);
        next.budget = { ...next.budget, lost: next.budget.lost - cost };
        send(scenario, next, number, target, isLost);
      },
    });
  };
  if (!isParked || world.budget.lost > 0) attempt(state.target, false);
  if (!isParked && world.budget.lost > 0) attempt(state.target, true);
  // A retry may follow other routes than the first attempt.
  if (state.type === "idle" && state.attempts > 0) attempt(state.target === 0 ? 1 : 0, false);
  if (state.attempts > 0 && world.budget.givenUp > 0) {
    actions.push({
      name: `give up ${number}`,
      run: (next) => {
        next.budget = { ...next.budget, givenUp: next.budget.givenUp - 1 };
        next.operations[number] = { type: "givenUp" };
        // Another command of the same node carries the acknowledgement to the sender's shard.
        next.groups[0].acknowledge(CALLER, lowestUnsettled(next));
      },
    });
  }
  return actions;
}

function lowestUnsettled(world: World): number {
  const open = world.operations.findIndex(({ type }) => type !== "done" && type !== "givenUp");
  return (open < 0 ? world.operations.length : open) + 1;
}

function send(
  scenario: Scenario,
  world: World,
  number: number,
  target: 0 | 1,
  isLost: boolean,
): void {
  const { key, kind } = scenario.operations[number] as Operation;
  const state = world.operations[number] as Extract<OperationState, { target: 0 | 1 }>;
  const status = world.groups[target].status().status.type;
  const answered = world.groups[target].send({
    node: CALLER,
    request: number + 1,
    acknowledged: lowestUnsettled(world),
    isRetry: state.attempts > 0,
    key,
    argument: { id: number + 1, kind },
  });
  if (status === "copying" && (answered === PARKED || answered instanceof Refusal)) {
    throw new Error("a request waits although the sender is copying");
  }
  const attempts = 1;
  if (answered === PARKED) {
    world.operations[number] = { type: "inFlight", target, attempts };
    collect(world);
  } else if (isLost) {
    world.operations[number] = { type: "idle", target, attempts };
  } else {
    world.operations[number] = answer(answered, target);
  }
}

function answer(answered: Result, target: 0 | 1): OperationState {
  if (!(answered instanceof Refusal)) return { type: "done", result: text(answered) };
  const other = target === 0 ? 1 : 0;
  switch (answered.code) {
    case "MOVED":
      return { type: "moved", target: answered.group === 11 ? 0 : 1, attempts: 1 };
    case "ABOVE_RANGE":
    case "BELOW_RANGE":
      return { type: "moved", target: other, attempts: 1 };
    case "NOT_YET":
      return { type: "moved", target, attempts: 1 };
    default:
      throw new Error(`unexpected ${answered.code}: ${answered.message}`);
  }
}

/** Hands settled parked commands to their callers. */
function collect(world: World): void {
  for (const at of [0, 1] as const) {
    for (const { request, result } of world.groups[at].released.splice(0)) {
      const number = request - 1;
      const state = world.operations[number];
      if (state === undefined || state.type === "done" || state.type === "givenUp") continue;
      world.operations[number] = answer(result, at);
    }
  }
}

function text(result: Result): string {
  return String(result instanceof EncodedResult ? decodeValue(result.bytes) : result);
}
