/** Explores splits and merges of native shards exhaustively. */
import { afterEach, describe, expect, it, vi } from "vitest";
import { PARKED, Refusal } from "../../../../ts/replica/machine/machine.ts";
import type { ChangesReply, HandoffCertificate } from "../../../../ts/shard/protocol/requests.ts";
import { fieldsOf, NONE, withCertificate } from "./certificate.ts";
import { APPEND, CREATE, EARLY, explore, MERGE, SPLIT, UNSET } from "./explorer.ts";
import { NativeTestShard } from "./shard.ts";

describe.each([
  ["split", SPLIT],
  ["merge", MERGE],
] as const)("the invariants hold in every interleaving of a %s", (_name, scenario) => {
  it("with a change, a removal and a creation", () => {
    const { runs } = explore({ ...scenario, operations: [APPEND, UNSET, CREATE] });
    expect(runs).toBeGreaterThan(0);
  });

  it("with answers lost and retried", () => {
    const budget = { lost: 2, repeated: 0, givenUp: 0 };
    explore({ ...scenario, operations: [APPEND, APPEND], budget });
  });

  it("with each command of the transfer repeated late, twice", () => {
    const budget = { lost: 0, repeated: 2, givenUp: 0 };
    explore({ ...scenario, operations: [APPEND], budget });
  });

  it("with a repetition, a lost answer and a removal", () => {
    const budget = { lost: 1, repeated: 1, givenUp: 0 };
    explore({ ...scenario, operations: [UNSET], budget });
  });

  it("with a change and a removal whose answers are lost", () => {
    const budget = { lost: 1, repeated: 0, givenUp: 0 };
    explore({ ...scenario, operations: [APPEND, UNSET], budget });
  });

  it("with a request that reaches the receiver early", () => {
    const budget = { lost: 1, repeated: 1, givenUp: 0 };
    explore({ ...scenario, operations: [EARLY, APPEND], budget });
  });

  it("with a caller that gives up while its retry is parked", () => {
    const budget = { lost: 1, repeated: 0, givenUp: 1 };
    explore({ ...scenario, operations: [APPEND, APPEND], budget });
  });

  it("with an abort of the transfer", () => {
    const budget = { lost: 0, repeated: 1, givenUp: 0 };
    explore({ ...scenario, operations: [EARLY, UNSET], budget, mayAbort: true });
  });
});

/** Injects bugs to show that the checks above can fail. */
describe("the explorer detects", () => {
  const { prototype } = NativeTestShard;
  const { read, tell, send, snapshot } = prototype;

  afterEach(() => {
    vi.restoreAllMocks();
  });

  function missChanges(): void {
    vi.spyOn(prototype, "read").mockImplementation(function (this: NativeTestShard, request) {
      const reply = read.call(this, request) as ChangesReply;
      return request.type === "changes" ? { ...reply, count: 0 } : reply;
    });
  }

  function omitFromCertificate(field: "results" | "sessions"): void {
    vi.spyOn(prototype, "tell").mockImplementation(function (this: NativeTestShard, step) {
      return tell.call(this, withCertificate(step, { [field]: NONE }));
    });
  }

  it("a missed update, through the certificate", () => {
    missChanges();
    expect(() => explore({ ...SPLIT, operations: [APPEND] })).toThrow(/open was refused/);
  });

  it("a missed deletion, through the certificate", () => {
    missChanges();
    expect(() => explore({ ...SPLIT, operations: [UNSET] })).toThrow(/open was refused/);
  });

  it("a missed update when the certificate is not checked", () => {
    // The tally of a transfer without updates is that of the receiver's outdated keys.
    const spy = vi.spyOn(prototype, "tell");
    explore(SPLIT);
    const handedOver = spy.mock.results.find(({ value }) => value.type === "handedOver");
    const { tally } = fieldsOf(handedOver?.value.certificate as HandoffCertificate);
    missChanges();
    spy.mockImplementation(function (this: NativeTestShard, step) {
      const reply = tell.call(this, step);
      return reply instanceof Refusal ? tell.call(this, withCertificate(step, { tally })) : reply;
    });
    expect(() => explore({ ...SPLIT, operations: [APPEND] })).toThrow(/after the opening/);
  });

  it("retained results that are not transferred", () => {
    omitFromCertificate("results");
    const budget = { lost: 1, repeated: 0, givenUp: 0 };
    const run = () => explore({ ...SPLIT, operations: [APPEND], budget });
    expect(run).toThrow(/took effect 2 times/);
  });

  it("acknowledgements that are not transferred", () => {
    omitFromCertificate("sessions");
    const budget = { lost: 1, repeated: 0, givenUp: 1 };
    const run = () => explore({ ...SPLIT, operations: [APPEND], budget });
    expect(run).toThrow(/took effect 2 times/);
  });

  it("a parked command that is missing from snapshots", () => {
    const beforeParking = new WeakMap<NativeTestShard, Buffer[]>();
    vi.spyOn(prototype, "send").mockImplementation(function (this: NativeTestShard, attempt) {
      const pieces = snapshot.call(this);
      const answer = send.call(this, attempt);
      if (answer === PARKED) beforeParking.set(this, pieces);
      return answer;
    });
    vi.spyOn(prototype, "snapshot").mockImplementation(function (this: NativeTestShard) {
      return beforeParking.get(this) ?? snapshot.call(this);
    });
    expect(() => explore({ ...SPLIT, operations: [EARLY] })).toThrow(/0 is inFlight/);
  });
});
