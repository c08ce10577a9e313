import { afterEach, describe, expect, it, vi } from "vitest";
import { Sessions } from "../../../ts/replica/machine/sessions.ts";
import { ChangeLog } from "../../../ts/shard/legacy/change-log.ts";
import { ParkedCommands } from "../../../ts/shard/legacy/parked-commands.ts";
import type { ShardEntry } from "../../../ts/shard/protocol/entry.ts";
import {
  type Certificate,
  type ShardCommand,
  type StatusReply,
  shardRead,
} from "../../../ts/shard/protocol/requests.ts";
import { type Budget, explore, type Scenario } from "./explorer.ts";
import { END, Group } from "./harness.ts";

const HALF = END / 2;
const QUIET: Budget = { lost: 0, repeated: 0, givenUp: 0 };

const split: Scenario = {
  range: { start: HALF, end: END },
  senderRange: { start: 0, end: END },
  receiverRange: null,
  present: [
    { key: "low", hash: 10, at: 0 },
    { key: "first", hash: HALF, at: 0 },
    { key: "gone", hash: HALF + 5, at: 0 },
  ],
  operations: [],
  budget: QUIET,
  mayAbort: false,
};

const merge: Scenario = {
  ...split,
  senderRange: { start: HALF, end: END },
  receiverRange: { start: 0, end: HALF },
  present: [
    { key: "low", hash: 10, at: 1 },
    { key: "first", hash: HALF, at: 0 },
    { key: "gone", hash: HALF + 5, at: 0 },
  ],
};

const append = { key: "first", hash: HALF, kind: "append", first: 0 } as const;
const unset = { key: "gone", hash: HALF + 5, kind: "unset", first: 0 } as const;
const create = { key: "new", hash: HALF + 9, kind: "append", first: 0 } as const;
const early = { key: "first", hash: HALF, kind: "append", first: 1 } as const;

describe.each([
  ["split", split],
  ["merge", merge],
] as const)("the invariants hold in every interleaving of a %s", (_name, scenario) => {
  it("with a change, a removal and a creation", () => {
    const { runs } = explore({ ...scenario, operations: [append, unset, create] });
    expect(runs).toBeGreaterThan(0);
  });

  it("with answers lost and retried", () => {
    const budget = { lost: 2, repeated: 0, givenUp: 0 };
    explore({ ...scenario, operations: [append, append], budget });
  });

  it("with each command of the transfer repeated late, twice", () => {
    const budget = { lost: 0, repeated: 2, givenUp: 0 };
    explore({ ...scenario, operations: [append], budget });
  });

  it("with a repetition, a lost answer and a removal", () => {
    const budget = { lost: 1, repeated: 1, givenUp: 0 };
    explore({ ...scenario, operations: [unset], budget });
  });

  it("with a change and a removal whose answers are lost", () => {
    const budget = { lost: 1, repeated: 0, givenUp: 0 };
    explore({ ...scenario, operations: [append, unset], budget });
  });

  it("with a request that reaches the receiver early", () => {
    const budget = { lost: 1, repeated: 1, givenUp: 0 };
    explore({ ...scenario, operations: [early, append], budget });
  });

  it("with a caller that gives up while its retry is parked", () => {
    const budget = { lost: 1, repeated: 0, givenUp: 1 };
    explore({ ...scenario, operations: [append, append], budget });
  });

  it("with an abort of the transfer", () => {
    const budget = { lost: 0, repeated: 1, givenUp: 0 };
    explore({ ...scenario, operations: [early, unset], budget, mayAbort: true });
  });
});

/** Injects bugs to show that the checks above can fail. */
describe("the explorer detects", () => {
  afterEach(() => {
    vi.restoreAllMocks();
  });

  function missChangesOf(key: string): void {
    const note = ChangeLog.prototype.record;
    vi.spyOn(ChangeLog.prototype, "record").mockImplementation(function (
      this: ChangeLog,
      entry: ShardEntry,
      before: number,
    ) {
      if (entry.identity !== key) note.call(this, entry, before);
    });
  }

  it("a missed update, through the certificate", () => {
    missChangesOf("first");
    expect(() => explore({ ...split, operations: [append] })).toThrow(/open was refused/);
  });

  it("a missed deletion, through the certificate", () => {
    missChangesOf("gone");
    expect(() => explore({ ...split, operations: [unset] })).toThrow(/open was refused/);
  });

  it("a missed update when the certificate is not checked", () => {
    missChangesOf("first");
    const tell = Group.prototype.tell;
    vi.spyOn(Group.prototype, "tell").mockImplementation(function (
      this: Group,
      command: ShardCommand,
    ) {
      if (command.type !== "open") return tell.call(this, command);
      const { status } = this.read(shardRead.status()) as StatusReply;
      const certificate = command.certificate as Certificate;
      const tally = status.tally ?? certificate.tally;
      return tell.call(this, { ...command, certificate: { ...certificate, tally } });
    });
    expect(() => explore({ ...split, operations: [append] })).toThrow(/after the opening/);
  });

  it("retained results that are not transferred", () => {
    vi.spyOn(Sessions.prototype, "adopt").mockImplementation(() => undefined);
    const budget = { lost: 1, repeated: 0, givenUp: 0 };
    const run = () => explore({ ...split, operations: [append], budget });
    expect(run).toThrow(/took effect 2 times/);
  });

  it("acknowledgements that are not transferred", () => {
    vi.spyOn(Sessions.prototype, "adoptMarks").mockImplementation(() => undefined);
    const budget = { lost: 1, repeated: 0, givenUp: 1 };
    const run = () => explore({ ...split, operations: [append], budget });
    expect(run).toThrow(/took effect 2 times/);
  });

  it("a parked command that is missing from snapshots", () => {
    vi.spyOn(ParkedCommands.prototype, "list").mockReturnValue([]);
    expect(() => explore({ ...split, operations: [early] })).toThrow(/0 is inFlight/);
  });
});
