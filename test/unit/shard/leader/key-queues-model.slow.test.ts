/** Model test: batched commands on a key behave as if each ran alone on a copy of the value. */
import { fc } from "@fast-check/vitest";
import { expect, it } from "vitest";
import type { CommandContext, ValuePerKey } from "../../../../ts/index.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

const LATE = 4e12;

interface Board {
  moves: number;
  /** The board contains a function, which no later action removes. */
  isSpoiled?: true;
  readonly notes: unknown[];
  readonly fields: Map<unknown, unknown>;
  readonly others?: Map<unknown, unknown> | undefined;
}

type Times = Pick<CommandContext, "alarms" | "endsAt">;
type Act = (board: Board, at: number, times: Times) => unknown;

const filled = (length: number) =>
  new Map<unknown, unknown>(Array.from({ length }, (_, at) => [at, { text: `${at}`.repeat(30) }]));
const spoiled = (board: Board) => Object.assign(board, { isSpoiled: true });
const fail = () => {
  throw new Error("on purpose");
};

/** An action returns the new board, `undefined` to keep it, or `null` to delete it. */
const ACTS: Readonly<Record<string, Act>> = {
  set: ({ fields, moves }, at) => void fields.set(at, { moves }),
  setText: ({ fields, moves }, at) => void fields.set(at, `text ${moves}`),
  change: ({ fields, moves }, at) => void Object.assign(Object(fields.get(at)), { moves }),
  remove: ({ fields }, at) => void fields.delete(at),
  add: ({ fields, moves }) => void fields.set(1_000 + moves, moves),
  clear: ({ fields }) => fields.clear(),
  note: ({ notes, moves }) => void notes.push(moves),
  look: ({ fields }, at) => void fields.get(at),
  around: (board) => ({ ...board }),
  copy: (board) => ({ ...board, fields: new Map(board.fields) }),
  large: (board) => ({ ...board, fields: filled(150) }),
  small: (board) => ({ ...board, fields: filled(3) }),
  objectKey: ({ fields }, at) => void fields.set({ at }, at),
  share: ({ fields }, at) => void fields.set(at, fields.get(3)),
  shareWithNotes: ({ fields, notes }, at) => void notes.push(fields.get(at)),
  second: (board) => ({ ...board, others: board.others ? undefined : filled(100) }),
  swap: (board) => ({ ...board, fields: board.others ?? board.fields, others: board.fields }),
  gone: () => null,
  alarm: (_board, at, times) => void Object.assign(times, { alarms: { late: LATE + at } }),
  noAlarm: (_board, _at, times) => void Object.assign(times, { alarms: undefined }),
  end: (_board, at, times) => void Object.assign(times, { endsAt: LATE + 1_000 + at }),
  spoilField: (board, at) => void spoiled(board).fields.set(500 + at, { fail }),
  spoilNotes: (board) => void spoiled(board).notes.push(fail),
  fail,
};

type Move = readonly (readonly [act: string, at: number])[];

const isIdle = (move: Move) => move.every(([act]) => /^(look|end|alarm|noAlarm)$/.test(act));

/** Returns a summary of the state before the move, and the board after it. */
function play(before: Board | undefined, move: Move, times: Times): [string, Board | undefined] {
  let board: Board = before ?? { moves: 0, notes: new Array(100).fill(0), fields: filled(150) };
  const observed = JSON.stringify([board.moves, board.fields.size, times.endsAt, times.alarms]);
  if (!isIdle(move)) board.moves++;
  for (const [act, at] of move) {
    if (board.isSpoiled && act !== "fail") continue;
    const left = ACTS[act]?.(board, at, times) as Board | null | undefined;
    if (left === null) return [observed, undefined];
    board = left ?? board;
  }
  return [observed, board];
}

const boards: ValuePerKey<Board, number, Move, string, Move | null, Board> = {
  command(before, _size, _key, move, context) {
    const [observed, board] = play(before, move, context);
    context.unchanged = isIdle(move);
    return [observed, 1, board, 1];
  },
  query(board, _size, _key, move) {
    if (move === null) return [board, 1];
    play(board, move, { endsAt: undefined, alarms: undefined });
    return fail();
  },
  alarm: (board) => ["", 1, board, 1],
};

/** Runs each move on a copy. */
class Model {
  board: Board | undefined;
  private times: Times = { endsAt: undefined, alarms: undefined };

  play(move: Move): string {
    const [before, times] = structuredClone([this.board, this.times] as const);
    try {
      const [observed, board] = play(before, move, times);
      this.board = structuredClone(board);
      this.times = board === undefined ? { endsAt: undefined, alarms: undefined } : times;
      return observed;
    } catch {
      return "COMMAND_FAILED";
    }
  }
}

/** Makes the order of the fields comparable. */
const listed = (board: Board | undefined) => board && { ...board, fields: [...board.fields] };

const act = fc.oneof(
  fc.constantFrom("set", "change", "remove", "add", "around", "look", "fail"),
  fc.constantFrom(...Object.keys(ACTS)),
);
const move = fc.array(fc.tuple(act, fc.nat(9)), { minLength: 1, maxLength: 3 });
/** `asked` is a mutation made by a failing query just before the command. */
const call = fc.record({
  move,
  hasId: fc.constantFrom(false, false, false, true),
  asked: fc.option(move, { freq: 2 }),
});
const bursts = fc.array(fc.array(call, { minLength: 1, maxLength: 8 }), { maxLength: 6 });

const callOf = (...acts: string[]) => ({
  move: acts.map((name): [string, number] => [name, 1]),
  hasId: false,
  asked: null,
});
/** The last command fails only if the previous one is not rolled back. */
const FAILS_BEHIND_SPOILED = [
  [callOf("set")],
  [callOf("remove", "spoilField"), callOf("gone", "fail")],
];
/** Two entries of a large Map are one object, also after a command that uses neither. */
const SHARES_IN_BATCH = [
  [callOf("set")],
  ["note", "share", "note", "change", "change"].map((name) => callOf(name)),
];
/** The last command converts the value to unchunked form, then fails. */
const SPOILS_WITH_ALARM = [
  [callOf("set")],
  [callOf("end"), callOf("fail"), callOf("alarm", "spoilField")],
];

it.each([
  ["no hook", boards],
  ["a hook", boards],
  ["a hook that is called until it succeeds", boards],
  ["no hook and no copies", { ...boards, copies: false }],
])("batched commands match the sequential model with %s", async (how, module) => {
  const { kv } = await openNode({ logger: null });
  let delivered: unknown[] = [];
  const onCommandCommitted = (
    ...[, , , , observed, after]: [
      unknown,
      number,
      number,
      Move,
      string | undefined,
      Board | undefined,
      number,
    ]
  ) =>
    delivered.push([
      observed,
      after?.moves,
      after?.fields.size,
      JSON.stringify(after?.fields.get(3)),
    ]);
  const hook = how.startsWith("no hook")
    ? null
    : { onCommandCommitted, untilDone: how !== "a hook" };
  const keyspace = await kv.openKeyspace("boards", module, hook, { maxShards: 1 });
  let [key, id] = [0, 0];
  const property = fc.property(bursts, async (all) => {
    const [model, expectedEvents] = [new Model(), [] as unknown[]];
    [key, delivered] = [key + 1, []];
    for (const burst of all) {
      const states = [listed(model.board)];
      const expected = burst.map(({ move }) => {
        const observed = model.play(move);
        if (observed !== "COMMAND_FAILED")
          expectedEvents.push([
            observed,
            model.board?.moves,
            model.board?.fields.size,
            JSON.stringify(model.board?.fields.get(3)),
          ]);
        states.push(listed(model.board));
        return observed;
      });
      const outcomes = burst.map(({ move, hasId, asked }) => {
        if (asked !== null) keyspace.query(key, asked).catch(() => undefined);
        return keyspace
          .command(key, move, hasId ? { id: `${id++}` } : undefined)
          .catch(({ code }) => code);
      });
      expect(states).toContainEqual(listed(await keyspace.query(key, null)));
      expect(await Promise.all(outcomes)).toEqual(expected);
      expect(listed(await keyspace.query(key, null))).toEqual(states.at(-1));
    }
    if (hook !== null) {
      await eventually("the hook", () => delivered.length >= expectedEvents.length);
      expect(delivered).toEqual(expectedEvents);
    }
    if (model.board === undefined) return;
    // A watch reads the value from the engine, not from the cache.
    for await (const { after } of keyspace.watch<Board>({ keys: [key], present: true })) {
      expect(listed(after)).toEqual(listed(model.board));
      break;
    }
  });
  await fc.assert(property, {
    numRuns: 80,
    examples: [[FAILS_BEHIND_SPOILED], [SPOILS_WITH_ALARM], [SHARES_IN_BATCH]],
  });
});
