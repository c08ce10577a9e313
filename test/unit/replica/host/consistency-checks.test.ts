/** Replicas compare checksums with their leader; a divergent replica is quarantined. */
import { expect, test } from "vitest";
import { EVENT_TYPE } from "../../../../ts/replica/addon/frames.ts";
import type { Difference, Host, HostListener } from "../../../../ts/replica/host/host.ts";
import type { Replica } from "../../../../ts/replica/host/replica.ts";
import { DataMachine } from "../../../../ts/replica/machine/data-machine.ts";
import { checksumOf } from "../../../integration/node/support/internals.ts";
import { entryOf, event, events, hostOf, type SentCommand } from "./support.ts";

const GROUP = 9;
const [LEADER, FOLLOWER, CALLER] = [1, 2, 3];

/** Sums its arguments. A nonzero `wrong` is added to each, so that the replica diverges. */
function adder(wrong: number) {
  return () =>
    new DataMachine({
      init: () => 0,
      command: (sum: number, by: number): [number, number] => [sum + by, sum + by + wrong],
      query: (sum: number) => sum,
    });
}

/** A group on two hosts: both get every entry, unless a test holds it back. */
class Pair {
  readonly notifications: [string, unknown?][] = [];
  readonly leader = hostOf(LEADER);
  readonly follower = hostOf(FOLLOWER, 1, this.listener());
  readonly leads: Replica;
  readonly follows: Replica;
  index = 0;
  private request = 0;

  constructor(wrong: number) {
    this.leads = this.leader.open(GROUP, "group", adder(0));
    this.follows = this.follower.open(GROUP, "group", adder(wrong));
    for (const { host } of [this.leader, this.follower]) host.receive(leaderIs(LEADER), false);
    this.leader.host.receive(events.leaderReady(GROUP), false);
  }

  /** Builds the next log entry, with one command from `node`. */
  entry(command: Omit<SentCommand, "request">, node = CALLER): Buffer {
    const request = ++this.request;
    const batch = { node, incarnation: 1, number: request, acknowledged: 0 };
    const commands = [{ ...command, request }];
    return events.entry(GROUP, ++this.index, entryOf([{ ...batch, commands }]));
  }

  commit(command: Omit<SentCommand, "request">, node = CALLER): void {
    const entry = this.entry(command, node);
    for (const { host } of [this.leader, this.follower]) host.receive(Buffer.from(entry), false);
  }

  add(by: number, node = CALLER): void {
    this.commit({ argument: by }, node);
  }

  /** Runs a consistency check. `claim` overrides fields of the leader's checksum message. */
  async compare(claim: object = {}): Promise<void> {
    this.commit({ argument: { type: "begin" }, forHosts: true });
    const { index } = this;
    const checked = await this.leader.host.checks.result(this.leads, index);
    const own = { index, checksum: checked?.checksum, node: LEADER, term: 1 };
    this.commit({ argument: { type: "compare", ...own, ...claim }, forHosts: true });
    await this.follower.host.checks.result(this.follows, index);
    await Promise.resolve();
  }

  /** The leader's current state, as sent to rebuild a replica. */
  state(): { index: number; pieces: Uint8Array[] } {
    const pieces = [this.leads.preamble()];
    const writer = this.leads.machine.snapshot();
    for (let piece = writer.next(100); piece !== null; piece = writer.next(100)) {
      pieces.push(piece.slice());
    }
    return { index: this.leads.applied, pieces };
  }

  private listener(): Partial<HostListener> {
    return {
      replicaDiffers: (_replica, difference: Difference) =>
        this.notifications.push(["differs", difference.index]),
      replicaServesAgain: () => this.notifications.push(["serves again"]),
      quarantinedElected: (replica) => this.notifications.push(["elected", replica.term]),
    };
  }
}

function leaderIs(node: number, term = 1): Buffer {
  return events.leader(GROUP, node, term);
}

async function rebuild(host: Host, replica: Replica, index: number, pieces: readonly Uint8Array[]) {
  await Promise.all(pieces.map((piece, at) => replica.quarantine?.add(piece, at === 0)));
  return host.rebuild(replica, index);
}

test("equal replicas are verified and report no divergence", async () => {
  const pair = new Pair(0);
  pair.add(5);
  await pair.compare();
  expect(pair.follows.verified).toBe(2);
  expect(pair.leads.verified).toBe(2);
  expect(pair.notifications).toEqual([]);
  expect(checksumOf(pair.follows)).toBe(checksumOf(pair.leads));
});

test("a divergent replica serves nothing until it is rebuilt from the leader", async () => {
  const pair = new Pair(1);
  const { host, settled } = pair.follower;
  pair.add(5);
  await pair.compare();
  expect(pair.notifications).toEqual([["differs", 2]]);
  expect(pair.follows.whole).toBe(false);
  const before = settled.length;
  pair.add(7, FOLLOWER);
  expect(settled.length).toBe(before);
  const { index, pieces } = pair.state();
  // This entry is not in the snapshot, so it must be replayed after the rebuild.
  pair.add(8, FOLLOWER);
  expect(await rebuild(host, pair.follows, index, pieces)).toBe(true);
  expect(pair.notifications.at(-1)).toEqual(["serves again"]);
  expect(pair.follows.whole).toBe(true);
  // Local callers get their results: 12 from the leader's retained results, 20 from the replay.
  expect(settled.slice(before).map(([, result]) => result)).toEqual([12, 20]);
});

test("a rebuild rejects a state older than the quarantine and accepts one ahead of the log", async () => {
  const pair = new Pair(1);
  const { host } = pair.follower;
  pair.add(5);
  const early = pair.state();
  await pair.compare();
  expect(await rebuild(host, pair.follows, early.index, early.pieces)).toBe(false);
  const ahead = pair.entry({ argument: 9 });
  pair.leader.host.receive(Buffer.from(ahead), false);
  const { index, pieces } = pair.state();
  expect(await rebuild(host, pair.follows, index, pieces)).toBe(true);
  // The installed state already includes this entry.
  host.receive(Buffer.from(ahead), false);
  expect(pair.follows.applied).toBe(index);
  expect(checksumOf(pair.follows)).toBe(checksumOf(pair.leads));
});

test("only the checksum of the current term's leader counts", async () => {
  const pair = new Pair(1);
  pair.add(5);
  await pair.compare({ term: 2 });
  expect(pair.notifications).toEqual([]);
  // The checksum came from a leader that the follower did not know yet.
  pair.follower.host.receive(leaderIs(LEADER, 2), false);
  expect(pair.notifications).toEqual([["differs", 2]]);
  const other = new Pair(1);
  other.add(5);
  other.follower.host.receive(leaderIs(CALLER, 3), false);
  await other.compare();
  await other.compare({ term: 3 });
  expect(other.notifications).toEqual([]);
  await other.compare({ term: 3, node: CALLER });
  expect(other.notifications).toEqual([["differs", other.index - 1]]);
});

test("a replica elected in quarantine leads only once its state is trusted", async () => {
  const pair = new Pair(1);
  const { host, seam } = pair.follower;
  pair.add(5);
  await pair.compare();
  host.receive(leaderIs(FOLLOWER, 2), false);
  host.receive(events.leaderReady(GROUP, 2), false);
  expect(pair.notifications.at(-1)).toEqual(["elected", 2]);
  expect(pair.follows.leading).toBe(false);
  await expect(pair.follows.readable()).rejects.toMatchObject({ code: "NO_LEADER" });
  expect(seam.ready).toEqual([]);
  pair.follows.quarantine?.trust();
  expect(pair.follows.leading).toBe(true);
  expect(seam.ready).toEqual([2]);
  expect(pair.follows.whole).toBe(true);
});

test("a divergent replica writes no snapshot", async () => {
  const pair = new Pair(1);
  const { host, seam } = pair.follower;
  pair.add(5);
  await pair.compare();
  host.receive(events.beginSnapshot(GROUP, 4), false);
  expect(seam.snapshotsFailed).toEqual([4]);
  // A snapshot installed by the engine also ends the quarantine.
  const [preamble, piece] = pair.state().pieces as [Uint8Array, Uint8Array];
  const chunk = (bytes: Uint8Array) =>
    event(EVENT_TYPE.snapshotChunk, GROUP, [bytes.length], bytes);
  host.receive(event(EVENT_TYPE.installSnapshot, GROUP, []), false);
  for (const bytes of [preamble, piece]) host.receive(chunk(bytes), false);
  host.receive(event(EVENT_TYPE.snapshotInstalled, GROUP, []), false);
  expect(pair.follows.whole).toBe(true);
  expect(checksumOf(pair.follows)).toBe(checksumOf(pair.leads));
});

test("detaching a replica ends its check and its quarantine", async () => {
  const pair = new Pair(1);
  const { host } = pair.follower;
  pair.add(5);
  pair.commit({ argument: { type: "begin" }, forHosts: true });
  const result = host.checks.result(pair.follows, pair.index);
  host.detach(GROUP);
  expect(await result).toBeNull();
  const other = new Pair(1);
  other.add(5);
  await other.compare();
  const { index, pieces } = other.state();
  const rebuilding = rebuild(other.follower.host, other.follows, index, pieces);
  other.follower.host.detach(GROUP);
  expect(await rebuild(other.follower.host, other.follows, index, pieces)).toBe(false);
  await rebuilding;
  expect(other.notifications.at(-1)).toEqual(["differs", 2]);
});

test("an undecodable rebuild fails the replica but not the node", async () => {
  const pair = new Pair(1);
  const { host, failures } = pair.follower;
  pair.add(5);
  pair.commit({ argument: "nothing that hosts know", forHosts: true });
  await pair.compare();
  await expect(rebuild(host, pair.follows, pair.index, [Buffer.from([250])])).rejects.toThrow();
  expect(failures).toHaveLength(1);
  expect(host.replica(GROUP)).toBeUndefined();
});
