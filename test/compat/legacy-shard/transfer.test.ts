/** Explores the transfers that legacy shards still take part in. */
import { afterEach, describe, expect, it, vi } from "vitest";
import { Sessions } from "../../../ts/replica/machine/sessions.ts";
import { ChangeLog } from "../../../ts/shard/legacy/change-log.ts";
import { ParkedCommands } from "../../../ts/shard/legacy/parked-commands.ts";
import {
  APPEND,
  CREATE,
  EARLY,
  explore,
  MERGE,
  type Scenario,
  SPLIT,
  UNSET,
} from "../../unit/cluster/resharding/explorer.ts";
import { LegacyTestShard } from "./test-shard.ts";

const { create } = LegacyTestShard;
const MIGRATION: Scenario = { ...SPLIT, sender: create, range: SPLIT.senderRange };
const LEGACY = { sender: create, receiver: create };

describe("the invariants hold in every interleaving of a migration", () => {
  it("with a removal and a creation", () => {
    const { runs } = explore({ ...MIGRATION, operations: [UNSET, CREATE] });
    expect(runs).toBeGreaterThan(0);
  });

  it("with a lost answer, and a caller that gives up while its retry is parked", () => {
    explore({ ...MIGRATION, operations: [APPEND], budget: { lost: 1, repeated: 0, givenUp: 1 } });
  });

  it("with a request that reaches the receiver early, a repetition and an abort", () => {
    const budget = { lost: 0, repeated: 1, givenUp: 0 };
    explore({ ...MIGRATION, operations: [EARLY], budget, mayAbort: true });
  });
});

// An old log may end in the middle of one, which has to finish before the shards migrate.
it.each([
  ["split", SPLIT],
  ["merge", MERGE],
])("the invariants hold in every interleaving of a legacy %s", (_name, scenario) => {
  const budget = { lost: 1, repeated: 0, givenUp: 1 };
  explore({ ...scenario, ...LEGACY, operations: [APPEND], budget, mayAbort: true });
});

describe("the explorer detects", () => {
  afterEach(() => {
    vi.restoreAllMocks();
  });

  it.each([APPEND, UNSET])("a missed $kind, through the certificate", (operation) => {
    vi.spyOn(ChangeLog.prototype, "record").mockReturnValue();
    expect(() => explore({ ...MIGRATION, operations: [operation] })).toThrow(/open was refused/);
  });

  it("retained results that are not transferred", () => {
    vi.spyOn(Sessions.prototype, "within").mockReturnValue([]);
    const budget = { lost: 1, repeated: 0, givenUp: 0 };
    const run = () => explore({ ...MIGRATION, operations: [APPEND], budget });
    expect(run).toThrow(/took effect 2 times/);
  });

  it("acknowledgements that are not transferred", () => {
    vi.spyOn(Sessions.prototype, "marks").mockReturnValue([]);
    const budget = { lost: 1, repeated: 0, givenUp: 1 };
    const run = () => explore({ ...MIGRATION, operations: [APPEND], budget });
    expect(run).toThrow(/took effect 2 times/);
  });

  it("a parked command that is missing from snapshots", () => {
    vi.spyOn(ParkedCommands.prototype, "list").mockReturnValue([]);
    expect(() => explore({ ...SPLIT, ...LEGACY, operations: [EARLY] })).toThrow(/0 is inFlight/);
  });
});
