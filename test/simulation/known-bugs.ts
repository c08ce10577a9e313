/** Bugs that the simulation must detect. Each temporarily replaces a method with a faulty one. */

import { Coordinator } from "../../ts/calls/transactions/coordinator.ts";
import { PlannedKey } from "../../ts/calls/transactions/plan.ts";
import { type FeedPorts, Watch } from "../../ts/calls/watch/watch.ts";
import { LocalCalls } from "../../ts/calls/write/commands.ts";
import type { SlowRequest } from "../../ts/calls/write/in-flight.ts";
import { Lanes } from "../../ts/calls/write/lanes.ts";
import { RetryBatcher } from "../../ts/calls/write/retries.ts";
import { ShardLists } from "../../ts/cluster/groups/shard-list.ts";
import { RangeTransfer } from "../../ts/cluster/resharding/transfer.ts";
import { SnapshotParticipant } from "../../ts/cluster/snapshots/participant.ts";
import { ReadViews } from "../../ts/cluster/snapshots/read-views.ts";
import { ShardOptions } from "../../ts/node/keyspaces/shard-options.ts";
import { Snapshots } from "../../ts/node/keyspaces/snapshots.ts";
import { StandIns } from "../../ts/node/keyspaces/stand-ins.ts";
import { Lock } from "../../ts/parts/lock/lock.ts";
import { AppliedIndex } from "../../ts/replica/host/applied-index.ts";
import { Host } from "../../ts/replica/host/host.ts";
import { Leases } from "../../ts/replica/host/leases.ts";
import { Replica } from "../../ts/replica/host/replica.ts";
import { ReplicaContext } from "../../ts/replica/machine/context.ts";
import { isFinal, Sessions } from "../../ts/replica/machine/sessions.ts";
import { CachedKey } from "../../ts/shard/cache/cached-key.ts";
import type { Call } from "../../ts/shard/commands/calls.ts";
import { Senders } from "../../ts/shard/commands/senders.ts";
import {
  type Answer,
  type EntrySession,
  EntryWriter,
  RUN_AGAIN,
  type StepCommand,
} from "../../ts/shard/format/entry.ts";
import { ExpiryScanner } from "../../ts/shard/leader/expiry/expiry.ts";
import { NativeShard } from "../../ts/shard/leader/native-shard.ts";
import { CommitRecords } from "../../ts/shard/leader/transactions/commit-records.ts";
import { KeyLocks } from "../../ts/shard/leader/transactions/key-locks.ts";
import type { Pause } from "../../ts/shard/leader/transactions/pauses.ts";
import { ShardTransactions } from "../../ts/shard/leader/transactions/shard-transactions.ts";
import { StandIn } from "../../ts/shard/leader/transfer/stand-in.ts";
import { KeyQueues } from "../../ts/shard/leader/write/key-queues.ts";
import { ShardIds } from "../../ts/shard/leader/write/shard-ids.ts";
import { EMPTY_TALLY, NONE, withCertificate } from "../unit/cluster/resharding/certificate.ts";
import type { InjectedBug } from "./bug-seeds.ts";
import { EngineCore } from "./engine-core.ts";
import { eventFrames } from "./frames.ts";
import type { SimulatedGroup } from "./group.ts";
import { NativeShardEngine } from "./native-shard-engine.ts";
import { patch, together } from "./patch.ts";
import type { TaskKind } from "./summary.ts";

interface KnownBug extends InjectedBug {
  /** The background tasks that expose it. */
  readonly tasks?: readonly TaskKind[];
  /** Milliseconds with faults, if longer runs would hide it. */
  readonly duration?: number;
}

function renewUnasked(this: { extend(askedAt: number): void }): void {
  this.extend(performance.now());
}

/** Forges fields of the certificate with which a range is opened. */
function forgeCertificates(fields: Parameters<typeof withCertificate>[1]): () => void {
  return patch(
    NativeShard.prototype,
    "step",
    (real: NativeShard["step"]) =>
      function step(this: NativeShard, command: StepCommand) {
        return real.call(this, withCertificate(command, fields));
      },
  );
}

/** Logs each session under a name that only this leader uses, so that the next finds no results. */
function perLeader(real: EntryWriter["begin"]) {
  return function begin(this: EntryWriter, leader: number, now: number, senders: EntrySession[]) {
    const renamed = senders.map((sender) => ({ ...sender, node: sender.node + 1_000 * leader }));
    real.call(this, leader, now, [...renamed]);
    for (const [at, sender] of senders.entries()) sender.position = renamed[at]!.position;
    senders.sort((a, b) => a.position - b.position);
  };
}

/** Takes the time of each entry, and not the latest so far. */
function asShown(real: ReplicaContext["enter"]) {
  return function enter(this: ReplicaContext, ...entry: Parameters<ReplicaContext["enter"]>) {
    this.now = 0;
    real.apply(this, entry);
  };
}

/** Never reports a native shard's readiness in later terms. */
function readyAtFirst(real: (replica: Replica, term: number) => void) {
  return function lead(this: Host, replica: Replica, term: number) {
    if (term <= 3 || !(replica.machine instanceof NativeShard)) real.call(this, replica, term);
  };
}

/** Gives each retry a new request number. */
function renumbered() {
  return (real: RetryBatcher["add"]) =>
    function add(this: RetryBatcher, state: SlowRequest) {
      real.call(this, { ...state, request: state.request + 1_000_000 });
    };
}

/** Runs each command immediately, on uncommitted state. */
function atOnce(real: KeyQueues["take"]) {
  return function take(this: KeyQueues, key: CachedKey, call: Call) {
    if (!key.isReady) key.state = key.state === "sealed" ? "open" : "idle";
    real.call(this, key, call);
  };
}

/** Re-executes completed commands under new request numbers. */
function forgetful(real: (key: CachedKey, answers: readonly Answer[]) => void) {
  return function refused(this: KeyQueues, key: CachedKey, answers: readonly Answer[]) {
    const forgotten = answers.map((answer, at) => {
      if (typeof answer === "symbol" || !isFinal(answer)) return answer;
      const call = key.batch[at] as { request: number };
      call.request += 1_000_000;
      return RUN_AGAIN;
    });
    real.call(this, key, forgotten);
  };
}

/** Reports a leader ready before it has applied the entries of earlier terms. */
function readyTooSoon(real: EngineCore["becomeLeader"]) {
  return function becomeLeader(this: EngineCore, group: SimulatedGroup) {
    real.call(this, group);
    const open = this.open.get(group.id);
    if (open === undefined || !group.isNative) return;
    open.readyAt = 0;
    this.push(eventFrames.leaderReady(group.id, group.term));
  };
}

function neverExpired() {
  return () => false;
}

/** Reads whichever keyspace has the name. */
function byName() {
  return function groups(this: { ports: FeedPorts }, hash?: number) {
    return this.ports.groups(hash);
  };
}

const NATIVE_SHARD_BUGS: readonly KnownBug[] = [
  {
    name: "commands run on expired values",
    inject: () => patch(CachedKey.prototype, "isExpired", neverExpired),
    violation:
      /command .* saw a value \d+ ms after its expiry|differs from the input of this execution/,
  },
  {
    name: "commands run before due alarms",
    inject: () => patch(CachedKey.prototype, "isDue", () => CachedKey.prototype.isExpired),
    violation: /differs from the input of this execution/,
  },
  {
    name: "expired keys are never deleted",
    inject: () => patch(ExpiryScanner.prototype, "start", () => () => undefined),
    violation: /expired keys are still stored|no hook received the expiry|never fired/,
  },
  {
    name: "commands returned by a leader are acknowledged",
    inject: () =>
      patch(
        LocalCalls.prototype,
        "returnToCaller",
        () =>
          function givenBack(this: LocalCalls, request: number) {
            this.settled(request, undefined);
          },
      ),
    violation: /missed|lacks|took effect 0 times|and then undefined|no execution returned/,
  },
  {
    name: "a batch runs on an uncommitted value",
    inject: () => patch(KeyQueues.prototype, "take", atOnce),
    violation:
      /missed|lacks|took effect|overtook|takes no commands|lost|malformed|and then|was told|no hook received|differs from the input of this execution/,
  },
  {
    name: "a completed command runs again",
    inject: () => patch(KeyQueues.prototype, "refused", forgetful),
    violation: /took effect 2 times/,
  },
  {
    name: "a shard ignores the clock of the shard that it receives keys from",
    inject: () => patch(NativeShardEngine.prototype, "resumeTimeFrom", () => () => undefined),
    violation: /the time of a key goes back|never fired/,
  },
  {
    name: "a new leader answers before it has applied entries of earlier terms",
    inject: () => patch(EngineCore.prototype, "becomeLeader", readyTooSoon),
    violation:
      /missed .*, which was acknowledged|the time of group \d+ went back|was gone, and has come|the time of a key goes back/,
  },
  {
    name: "a leader accepts a batch whose predecessor is missing",
    inject: () =>
      patch(
        Senders.prototype,
        "take",
        (real: Senders["take"]) =>
          function take(this: Senders, node: number, incarnation: number, batch: number) {
            return real.call(this, node, incarnation, batch, 0);
          },
      ),
    violation: /overtook/,
  },
  {
    name: "a repeated idempotency key runs its command again",
    inject: () => patch(ShardIds.prototype, "find", () => () => RUN_AGAIN),
    violation: /took effect 2 times|returned \d+, and then \d+/,
  },
  {
    name: "a request is sent again under a new number",
    inject: () => patch(RetryBatcher.prototype, "add", renumbered()),
    violation:
      /took effect 2 times|is not settled|overtook|was reported as not applied|but is unavailable/,
  },
  {
    name: "a retry is applied again instead of being deduplicated",
    inject: () => patch(EntryWriter.prototype, "begin", perLeader),
    violation: /took effect 2 times/,
  },
  {
    name: "the retry results of a range are not handed off",
    inject: () => forgeCertificates({ results: NONE }),
    violation: /took effect 2 times/,
  },
  {
    name: "a range is opened without its certificate and its keys",
    inject: () =>
      together([
        forgeCertificates({ tally: EMPTY_TALLY, rest: NONE }),
        patch(RangeTransfer.prototype, "install", () => async () => undefined),
      ]),
    violation: /lost .*, which was committed|missed|lacks|differs/,
  },
  {
    name: "later commands on a key are not held back while one waits",
    inject: () => patch(Lanes.prototype, "has", () => () => false),
    violation: /overtook/,
  },
  {
    name: "commands see the time that their leader's clock shows",
    inject: () =>
      together([
        patch(ReplicaContext.prototype, "enter", asShown),
        patch(NativeShardEngine.prototype, "groupTime", () => () => Date.now()),
      ]),
    violation: /the time of group \d+ went back/,
  },
  {
    name: "leaders of later terms never become ready",
    inject: () => patch(Host.prototype, "lead", readyAtFirst),
    violation: /has a live majority but is unavailable/,
  },
  {
    name: "a legacy leader serves reads before applying the committed entries that it has shown",
    inject: () => patch(Replica.prototype, "expose", () => () => undefined),
    violation: /missed .*, which was acknowledged/,
    tasks: ["listings"],
  },
  {
    name: "a leader's lease is always valid",
    inject: () => patch(Leases.prototype, "holds", () => () => true),
    violation: /missed .*, which was acknowledged/,
    tasks: ["pauses"],
  },
];

/** Mechanisms of command logs, which the system groups and the consensus groups of 0.1.0 have. */
const COMMAND_LOG_BUGS: readonly KnownBug[] = [
  {
    name: "a legacy group applies a retry again",
    inject: () => patch(Sessions.prototype, "find", () => () => undefined),
    violation: /took effect 2 times/,
  },
  {
    name: "a leader serves reads before applying all committed entries",
    inject: () => patch(Leases.prototype, "missing", () => () => 0),
    violation: /a query of +missed/,
  },
];

/** Releases the locks although the decision may have committed. */
function abortAfterwards(real: (...rest: unknown[]) => Promise<unknown>) {
  return function decide(this: Coordinator, attempt: { mayCommit: boolean }, ...rest: unknown[]) {
    return real.call(this, attempt, ...rest).finally(() => {
      attempt.mayCommit = false;
    });
  };
}

/** Forgets a commit record as soon as its resolves are sent. */
function forgetAtOnce(real: (name: string, record: unknown) => void) {
  return function resolve(this: { complete: typeof real }, name: string, record: unknown) {
    real.call(this, name, record);
    this.complete(name, record);
  };
}

const NO_PAUSE: Pause = { drained: Promise.resolve(true), isHeld: () => true, release: () => {} };

const TRANSACTION_BUGS: readonly KnownBug[] = [
  {
    name: "reads do not wait for a transaction's locks",
    inject: () => patch(KeyLocks.prototype, "lock", () => () => undefined),
    violation: /a plain read missed t\d+/,
  },
  {
    name: "a new leader does not load the intents",
    inject: () => patch(ShardTransactions.prototype, "load", () => () => undefined),
    violation: /missed t\d+|holds half of|in place of t\d+|no release of all locks/,
  },
  {
    name: "a coordinator aborts after sending its decision",
    inject: () => patch(Coordinator.prototype, "decide", abortAfterwards),
    violation: /missed t\d+|holds half of|in place of t\d+/,
  },
  {
    name: "a read-only transaction is not validated",
    inject: () => patch(Coordinator.prototype, "validate", () => async () => null),
    violation: /an audit (holds half of|missed)/,
  },
  {
    name: "a shared attempt ignores what its transactions have read",
    inject: () => patch(PlannedKey.prototype, "canFollow", () => () => true),
    violation: /missed t\d+|holds half of|in place of t\d+|wrongly reported/,
  },
  {
    name: "a commit record is forgotten before all participants acknowledge",
    inject: () => patch(CommitRecords.prototype, "resolve", forgetAtOnce),
    violation: /missed t\d+|holds half of|in place of t\d+/,
  },
  {
    name: "a backup does not pause transactions",
    inject: () => patch(ShardTransactions.prototype, "pause", () => () => NO_PAUSE),
    violation: /a backup (holds half of|missed) t\d+/,
  },
];

const SNAPSHOT_BUGS: readonly KnownBug[] = [
  {
    name: "a snapshot does not pause transactions",
    inject: () => patch(ShardTransactions.prototype, "pause", () => () => NO_PAUSE),
    violation: /a snapshot (holds half of|missed) t\d+/,
  },
  {
    name: "the logs grow while a snapshot's views are opened",
    inject: () => patch(SnapshotParticipant.prototype, "freeze", () => async () => undefined),
    violation: /a snapshot has t\d+ without its cause/,
  },
  {
    name: "a snapshot shares views that began before its call",
    inject: () => patch(Snapshots.prototype, "join", joinViewsInFlight),
    violation: /a snapshot missed t\d+/,
  },
];

type SharedViews = { readonly views: Promise<unknown>; users: number };

function joinViewsInFlight(real: (keyspaces: unknown) => SharedViews) {
  const inFlight = new WeakMap<Snapshots, SharedViews>();
  return function (this: Snapshots, keyspaces: unknown): SharedViews {
    const earlier = inFlight.get(this);
    if (earlier !== undefined) {
      earlier.users++;
      return earlier;
    }
    const shared = real.call(this, keyspaces);
    const forget = () => inFlight.delete(this);
    inFlight.set(this, shared);
    shared.views.then(forget, forget);
    return shared;
  };
}

const TASK_BUGS: readonly KnownBug[] = [
  {
    name: "a query misses a write that a listing has shown",
    inject: () => patch(Replica.prototype, "expose", () => () => undefined),
    violation: /a query of key-\d+ missed/,
    tasks: ["listings"],
  },
  {
    name: "a backup omits the keys of a range",
    inject: () => patch(ReadViews.prototype, "next", () => async () => null),
    violation: /a backup lacks/,
    tasks: ["backups"],
  },
  {
    name: "a watch identifies its keyspace by name only",
    inject: () => patch(Watch.prototype, "groups", byName),
    violation: /registrations .* are seen together/,
    tasks: ["removals"],
  },
  {
    name: "shards keep the options that they were made with",
    inject: () => patch(ShardOptions.prototype, "align", () => async () => undefined),
    violation: /has another .* than its keyspace/,
    tasks: ["options"],
  },
];

type EntryApplied = (
  replica: Replica,
  type: number,
  from: unknown,
  at: number,
  index: number,
) => void;

/** Advances a shard's applied index as soon as its own part is handled. */
function afterOwnPart(real: EntryApplied) {
  return function entryApplied(this: Host, ...event: Parameters<EntryApplied>) {
    real.apply(this, event);
    event[0].skipTo(event[4]);
  };
}

/** Gives a shard an applied index of its own, which starts at that of its group. */
function withOwnIndex(real: Host["attach"]) {
  return function attach(this: Host, ...args: Parameters<Host["attach"]>) {
    const replica = real.apply(this, args);
    const progress = Object.assign(new AppliedIndex(), { value: replica.applied });
    return Object.assign<Replica, object>(replica, { progress });
  };
}

/** Binds a shard without telling it who leads its group. */
function bindSilently(hosted: { isBound: boolean }): void {
  hosted.isBound = true;
}

/** Tells a shard about its group's leadership only when it is bound. */
function onlyAtBinding(real: (hosted: object, ...event: unknown[]) => void) {
  return function shareLeadership(
    this: Host,
    hosted: { shards: Set<unknown> },
    ...event: unknown[]
  ) {
    const { shards } = hosted;
    hosted.shards = new Set();
    real.call(this, hosted, ...event);
    hosted.shards = shards;
  };
}

/** Shows a leader no shard that it could remove. */
function onlyAdding(real: (group: number) => Promise<void>) {
  return function change(this: ShardLists, group: number) {
    return real.call(Object.create(this, { shardsIn: { value: () => [] } }), group);
  };
}

const UNSERVED =
  /has completed nothing|no success of final read|a workflow is left|no a cluster|no rest of the nodes/;

const SHARING_BUGS: readonly KnownBug[] = [
  {
    name: "each shard of a shared group has its own applied index",
    inject: () =>
      together([
        patch(Host.prototype, "attach", withOwnIndex),
        patch(Host.prototype, "entryApplied", afterOwnPart),
      ]),
    violation: /a read of the quiet .* took|no success of final read/,
  },
  {
    name: "a shared group's entry counts as applied after its first part",
    inject: () => patch(Host.prototype, "entryApplied", afterOwnPart),
    violation: /missed .*, which was acknowledged/,
  },
  {
    name: "a shard that is bound late does not learn who leads its group",
    inject: () => patch(Host.prototype, "bound", () => bindSilently),
    violation: UNSERVED,
  },
  {
    name: "a shared group's later leaders are not passed on to its shards",
    inject: () => patch(Host.prototype, "shareLeadership", onlyAtBinding),
    violation: UNSERVED,
  },
  {
    name: "a module is bound while its stand-in has a step in flight",
    inject: () => patch(StandIn.prototype, "drain", () => async () => undefined),
    violation: /is bound before its proposals are answered/,
  },
  {
    name: "a shard cannot leave a leader that lacks its module",
    inject: () => patch(StandIns.prototype, "attach", () => () => undefined),
    violation: UNSERVED,
    // Each further leader lets the shards leave whose modules it has.
    duration: 2_500,
  },
  {
    name: "a deleted shard stays in its group's log",
    inject: () => patch(ShardLists.prototype, "change", onlyAdding),
    violation: /disagree about shard/,
  },
];

/** Each part gets an entry of its own, a moment after the one before. */
function proposeApart(
  this: NativeShardEngine,
  ids: number[],
  numbers: number[],
  entries: Uint8Array[],
): void {
  for (const [at, entry] of entries.entries()) {
    const propose = () => this.propose(ids[at]!, numbers[at]!, entry, entry.length);
    this.world.time.schedule(this.owner, 2 * at, propose);
  }
}

const LEDGER_BUGS: readonly KnownBug[] = [
  {
    name: "a transaction's parts are separate entries",
    inject: () => patch(NativeShardEngine.prototype, "proposeJoint", () => proposeApart),
    violation: /holds half of t\d+/,
  },
  {
    name: "a transaction within a group is logged although its attempt has an outcome",
    inject: () => patch(NativeShardEngine.prototype, "isAttemptOpen", () => () => true),
    violation: /applied twice|wrongly reported|in place of t\d+/,
  },
];

export const KNOWN_BUGS: readonly KnownBug[] = [
  ...NATIVE_SHARD_BUGS,
  ...TASK_BUGS,
  ...TRANSACTION_BUGS.map((bug) => ({ ...bug, tasks: ["transactions"] as const })),
  ...SNAPSHOT_BUGS.map((bug) => ({ ...bug, tasks: ["snapshots"] as const })),
  ...SHARING_BUGS.map((bug) => ({ ...bug, tasks: ["sharing"] as const })),
  ...LEDGER_BUGS.map((bug) => ({ ...bug, duration: 6_000, tasks: ["ledger"] as const })),
  ...COMMAND_LOG_BUGS.map((bug) => ({ ...bug, tasks: ["groups"] as const })),
  {
    name: "a lock is renewed only locally",
    inject: () => patch(Lock.prototype, "renew", () => renewUnasked),
    violation: /still holds (till|door)/,
    tasks: ["parts"],
  },
];
