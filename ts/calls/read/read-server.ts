/** Serves reads from local replicas, including the read RPCs of other nodes. */
import { Rows } from "../../base/codec/encoder.ts";
import { decodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { ENDED, within } from "../../base/flow/deadline.ts";
import { SLICE_MS, type Slice, scheduler, shareOf } from "../../base/flow/scheduler.ts";
import {
  ANSWER_BYTES,
  ANSWER_BYTES_MAX,
  DISK_WAIT_MS,
  isClientNode,
  READ_WEIGHT_MIN,
  READ_WEIGHT_PER_MS,
} from "../../base/limits.ts";
import { denialText, may, type Role } from "../../base/roles.ts";
import type { LocalReplicas } from "../../replica/host/host.ts";
import type { Replica } from "../../replica/host/replica.ts";
import {
  estimateResultBytes,
  type Fetched,
  Refusal,
  type Result,
} from "../../replica/machine/machine.ts";
import { packAnswer } from "../../replica/machine/result.ts";
import { isShard } from "../../shard/protocol/hosted-shard.ts";
import { isRecordOf, TRANSACTION_IDS_KEYSPACE } from "../../shard/protocol/transaction-record.ts";
import { overloadError } from "../call.ts";
import { READ_KIND, type WireAnswer, type WireRead } from "./read-rpc.ts";

/** Time that finished reads wait for slower ones in the same RPC. */
const READS_HELD_UP_MS_MAX = 5;

/** The shard reads that clients may make. The others belong to range transfers. */
const CLIENT_READS: ReadonlySet<unknown> = new Set([
  "answer",
  "value",
  "keys",
  "list",
  "count",
  "indexed",
  "status",
  "statistics",
  "feed",
  "present",
]);

/** The weight that may still be added to a reply. */
interface ReplyBudget {
  left: number;
}

/**
 * Answers a read RPC with a result or a leader hint for each read. Reads are deferred if the reply
 * is full or if they would delay the others.
 * @throws `INVALID_ARGUMENT` if the message is malformed, or has a read that `caller` may not make.
 */
export function answerReads(
  host: LocalReplicas,
  message: object,
  caller: number,
  role?: Role,
): Rows | Promise<Rows> {
  const { reads, mayHurry } = message as Readonly<Record<string, unknown>>;
  if (!Array.isArray(reads) || !reads.every(isRead)) {
    throw new RaftKVError("INVALID_ARGUMENT", "malformed read request");
  }
  if (isClientNode(caller) && !reads.every((read) => isOpenToClient(host, read, caller))) {
    throw new RaftKVError("INVALID_ARGUMENT", "a client may only read the data of native shards");
  }
  const budget = { left: ANSWER_BYTES };
  const answers = reads.map(
    (read) => (role && denialOf(host, read, role)) ?? answerRead(host, read, budget),
  );
  if (answers.every(Array.isArray)) return new Rows(answers);
  const isHurried = mayHurry === true;
  return (isHurried ? deferStragglers(answers, budget) : Promise.all(answers)).then(
    (all) => new Rows(all),
  );
}

/** Defers the reads that lag behind the first answer: a group without quorum may take seconds. */
async function deferStragglers(
  pending: readonly (WireAnswer | Promise<WireAnswer>)[],
  budget: ReplyBudget,
): Promise<WireAnswer[]> {
  const answers = pending.map((): WireAnswer => [2]);
  const noted = pending.map(async (answer, at) => {
    answers[at] = await answer;
  });
  await Promise.race(noted);
  await within(Promise.all(noted), READS_HELD_UP_MS_MAX, undefined);
  // Keep the deferred queries from running, since their results would be discarded.
  budget.left = 0;
  return answers;
}

function isRead(read: unknown): read is WireRead {
  return Array.isArray(read) && Number.isInteger(read[0]) && read[2] instanceof Uint8Array;
}

/** Excludes groups other than native shards, and subscriptions on behalf of another node. */
function isOpenToClient(
  host: LocalReplicas,
  [group, kind, request]: WireRead,
  client: number,
): boolean {
  const replica = host.replica(group);
  // These are answered with a leader hint only.
  if (replica === undefined || kind === READ_KIND.leader) return true;
  if (!isShard(replica.machine)) return false;
  const { type, waiting = client } = Object(decodeValue(request)) as Record<string, unknown>;
  return CLIENT_READS.has(type) && waiting === client;
}

/** The answer to a client's read that its role does not allow. */
function denialOf(
  host: LocalReplicas,
  [group, kind, request]: WireRead,
  role: Role,
): WireAnswer | undefined {
  const shard = host.replica(group)?.machine;
  if (kind === READ_KIND.leader || !isShard(shard) || may(role, "read", shard.keyspace)) return;
  if (shard.keyspace === TRANSACTION_IDS_KEYSPACE) {
    const { type, key, waiting } = decodeValue(request) as Record<string, unknown>;
    if (type === "answer" && waiting === undefined && isRecordOf(role.name, key)) return;
  }
  const message = denialText(role.name, "read", shard.keyspace);
  return [0, packAnswer(new Refusal("ACCESS_DENIED", message))];
}

function answerRead(
  host: LocalReplicas,
  read: WireRead,
  budget: ReplyBudget,
  isFetched = false,
): WireAnswer | Promise<WireAnswer> {
  const [group, kind, request] = read;
  const replica = host.replica(group);
  if (replica === undefined) return [1, 0];
  if (kind === READ_KIND.leader) return [1, replica.leader];
  const answer = (): WireAnswer | Promise<WireAnswer> => {
    if (budget.left <= 0) return [2];
    const startedAt = performance.now();
    const result = queryReplica(host, replica, request, isFetched);
    if (!(result instanceof Promise))
      return chargeAnswer(result, performance.now() - startedAt, budget);
    const again = () => answerRead(host, read, budget, true);
    return result.then((fetched) => {
      if (fetched === undefined) return again();
      if (fetched === "stuck") return elsewhere(replica);
      return budget.left > 0 ? chargeAnswer(fetched.result, 0, budget) : [2];
    }, again);
  };
  if (kind === READ_KIND.stale) return isServing(replica) ? answer() : elsewhere(replica);
  if (replica.canRead()) return answer();
  if (!replica.leading) return elsewhere(replica);
  return replica.readable().then(
    () => {
      // Since confirmation it may have stepped down, been removed or begun installing a snapshot.
      if (host.replica(group) !== replica || !replica.leading || !replica.whole) return [1, 0];
      return answer();
    },
    () => elsewhere(replica),
  );
}

/** Charges a result that took `time` ms to the reply's budget, and packs it. */
function chargeAnswer(result: Result, time: number, budget: ReplyBudget): WireAnswer {
  const bytes = estimateResultBytes(result);
  const work = Math.ceil(time * READ_WEIGHT_PER_MS);
  budget.left -= Math.max(bytes, work);
  const packed = packAnswer(bytes > ANSWER_BYTES_MAX ? tooLong(bytes) : result);
  return work > READ_WEIGHT_MIN ? [0, packed, work] : [0, packed];
}

/** The refusal for an answer that no message can carry. */
export function tooLong(bytes: number): Refusal {
  const most = `at most ${ANSWER_BYTES_MAX} can be sent to another node. Make the query return less data`;
  return new Refusal("QUERY_FAILED", `the answer takes ${bytes} bytes, and ${most}`);
}

/** Whether the replica has enough state to serve stale reads. */
export function isServing(replica: Replica): boolean {
  return replica.whole && (replica.canRead() || replica.reached > 0);
}

/** A redirect. An unconfirmed leader does not name itself. */
function elsewhere(replica: Replica): WireAnswer {
  return [1, replica.leading ? 0 : replica.leader];
}

/**
 * Keeps slow reads from delaying the engine's other events. Each class of reads (`lane`) of each node gets an equal
 * share of time, and a message that outwaits its sender's limit does not run.
 */
export class ReadQueue {
  private waiting = 0;
  /** After a message that took less than a slice, the next one is answered immediately. */
  private wasQuick = true;

  /** Answers a message now or in a later slice. @throws `OVERLOADED` after its `waitMs` */
  take<T>(node: number, message: object, answer: () => T | Promise<T>): Promise<T> {
    const { waitMs, weight, lane } = message as Readonly<Record<string, unknown>>;
    const expectedMs = (Number(weight) || 0) / READ_WEIGHT_PER_MS;
    if (this.waiting === 0 && this.wasQuick) return this.timed(answer, expectedMs);
    const until = performance.now() + Number(waitMs ?? Number.POSITIVE_INFINITY);
    this.waiting++;
    return new Promise((resolve, reject) => {
      const resume = (slice: Slice) => {
        this.waiting--;
        if (performance.now() <= until) resolve(this.timed(answer, expectedMs, slice));
        else reject(overloadError("query_queue_delay", {}));
        return false;
      };
      scheduler.schedule(
        "remoteReads",
        { resume },
        `${shareOf(node)} ${typeof lane === "string" && lane}`,
      );
    });
  }

  /** Queries that wait for entries or a quorum run later, but are charged now by estimate. */
  private async timed<T>(
    answer: () => T | Promise<T>,
    expectedMs: number,
    slice?: Slice,
  ): Promise<T> {
    const start = performance.now();
    const answered = answer();
    const laterMs = answered instanceof Promise ? expectedMs : 0;
    slice?.reserve(laterMs);
    this.wasQuick = performance.now() - start + laterMs < SLICE_MS;
    return answered;
  }
}

/**
 * Queries a local replica, returning a promise if that needs a disk read. Unless the promise yields
 * a result, the caller must restart the read: this node may no longer be allowed to serve it.
 */
export function queryReplica(
  host: LocalReplicas,
  replica: Replica,
  request: Uint8Array,
  isFetched: boolean,
): Result | Promise<Fetched> {
  const { machine } = replica;
  if (isFetched || machine.queryFromMemory === undefined) return machine.query(request);
  const result = machine.queryFromMemory(request);
  if (!(result instanceof Promise)) return result;
  // A later state is equally valid, unless the replica was quarantined or removed.
  const isSound = () => host.replica(replica.group) === replica && replica.whole;
  return result.then(
    (it) => (typeof it === "object" && !isSound() ? undefined : it),
    (error: unknown) => (isSound() ? Promise.reject(error) : undefined),
  );
}

/** Waits up to `time` ms for a disk read, but only briefly if another node leads. */
export async function waitForDisk(
  replica: Replica,
  pending: Promise<Fetched>,
  time: number,
  signal: AbortSignal | undefined,
): Promise<Fetched> {
  for (let left = Math.max(1, time); left > 0; left -= DISK_WAIT_MS) {
    const fetched = await within(pending, Math.min(left, DISK_WAIT_MS), signal);
    if (fetched !== ENDED) return fetched;
    if (signal?.aborted || isLedElsewhere(replica)) break;
  }
  return "stuck";
}

/** Whether another node is known to lead the group. */
export function isLedElsewhere({ leading, leader }: Replica): boolean {
  return !leading && leader !== 0;
}
