/** Fuzzes the addon's arguments: each call must return or throw a typed error, never crash. */
import { fc, test as property } from "@fast-check/vitest";
import { afterAll, beforeAll, expect } from "vitest";
import { RaftKVError } from "../../../../ts/base/errors.ts";
import type { NativeEngine } from "../../../../ts/replica/addon/engine.ts";
import { open, record } from "./support.ts";

const GROUP = 9;
/** The fuzzed methods. Lifecycle methods such as `close` and `unref` are excluded. */
const METHODS = [
  ...["createGroup", "openGroup", "createGroupWith", "openUnbound", "bindGroup", "closeGroup"],
  ...[
    "removeGroup",
    "forgetRemoved",
    "setDurabilityOverrides",
    "setElectionTimeout",
    "groupStatus",
    "logEnd",
    "addLearner",
    "waitForMember",
    "changeMembers",
  ],
  ...["transferLeader", "readIndex", "setRemoteMembers", "giveResults", "listen"],
  ...["addShard", "removeShard", "bindShard", "proposeJoint", "isAttemptOpen"],
  "resolvedAddresses",
  ...["setCluster", "setNodeAddress", "forgetNode", "callNode", "callAddress", "answerCall"],
  "silentNodes",
  ...["readValues", "readRecords", "requestClientLease", "closeClientLease"],
  ...[
    "submit",
    "acknowledgeRefusal",
    "setRoutes",
    "removeRoutes",
    "hashKey",
    "findGroup",
    "hostReady",
  ],
  ...["snapshotPiece", "finishSnapshot", "failSnapshot", "resumeTimeFrom", "damaged", "scrub"],
  ...["allowReadLeases", "requestReadLease", "readLease", "requireFeatureLevel", "listShard"],
  ...["selectKeys", "currentRecordsWithin", "allowPuts", "mayPropose", "shouldProposeEarly"],
] as const satisfies readonly (keyof NativeEngine)[];

let engine: NativeEngine;
let expectProgress: (number: number) => Promise<void>;
const waiting: Promise<unknown>[] = [];
let unexpectedErrors: unknown[] = [];

beforeAll(async () => {
  const opened = await open({ heartbeatInterval: 100, electionTimeout: 600 });
  engine = opened.engine;
  await engine.createGroup(GROUP, new TextEncoder().encode("machine"));
  expectProgress = async (number) => {
    const records = record(GROUP, 0, new TextEncoder().encode(`mark ${number}`));
    engine.submit(records, records.length, number);
    const marked = () =>
      opened.collector.events.some(({ bytes }) => bytes.includes(`mark ${number}`));
    await opened.collector.until(marked);
  };
});

afterAll(async () => {
  await engine.close();
  await Promise.all(waiting);
  expect(unexpectedErrors).toEqual([]);
});

const number = fc.oneof(
  fc.integer({ min: 0, max: 12 }).filter((value) => value !== GROUP),
  fc.constantFrom(
    Number.NaN,
    -1,
    -0,
    0.5,
    Number.POSITIVE_INFINITY,
    2 ** 31,
    2 ** 32,
    2 ** 53,
    1e300,
  ),
);
const member = fc.record({ node: number, address: fc.oneof(fc.string(), fc.anything()) });
const argument = fc.oneof(
  number,
  fc.uint8Array({ maxLength: 100 }),
  fc.string({ maxLength: 30 }),
  fc.array(fc.oneof(member, number), { maxLength: 3 }),
  member,
  fc.uint8Array({ maxLength: 8 }).map((bytes) => Uint32Array.from(bytes)),
  fc.record({ listen: fc.constantFrom("", "nowhere", "127.0.0.1:99999", "256.1.1.1:1", ":::::") }),
  fc.anything(),
);

/** A TypeError comes from the wrapper destructuring an argument before it reaches the addon. */
function checkError(what: string, error: unknown): void {
  if (!(error instanceof RaftKVError || error instanceof TypeError))
    unexpectedErrors.push([what, error]);
}

property.prop(
  [
    fc.array(fc.tuple(fc.constantFrom(...METHODS), fc.array(argument, { maxLength: 4 })), {
      maxLength: 30,
    }),
  ],
  { numRuns: 60 },
)("arbitrary arguments are validated, and the group keeps working", async (calls) => {
  unexpectedErrors = [];
  for (const [method, args] of calls) {
    const call = engine[method] as (...all: unknown[]) => unknown;
    try {
      const answer = call.apply(engine, args);
      if (!(answer instanceof Promise)) continue;
      waiting.push(answer.catch((error: unknown) => checkError(method, error)));
    } catch (error) {
      checkError(method, error);
    }
  }
  await expectProgress(waiting.length);
  expect(unexpectedErrors).toEqual([]);
});
