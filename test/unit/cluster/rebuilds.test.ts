/** Quarantined replicas copy their leader's state or transfer leadership. */
import { expect, test } from "vitest";
import { RaftKVError } from "../../../ts/base/errors.ts";
import type { RpcHandler, RpcMessage } from "../../../ts/calls/rpc/node-rpc.ts";
import {
  REBUILD_IDLE_MS_MAX,
  REBUILD_RETRY_MS,
  REBUILDS_SENT_AT_ONCE_MAX,
  ReplicaRebuilder,
} from "../../../ts/cluster/repair/rebuilder.ts";
import type { Difference } from "../../../ts/replica/host/consistency-checks.ts";
import type { Quarantine } from "../../../ts/replica/host/quarantine.ts";
import type { Replica } from "../../../ts/replica/host/replica.ts";
import type { StateCopy } from "../../../ts/replica/machine/machine.ts";
import { VirtualClock } from "./timers.ts";

const GROUP = 7;
const DIFFERENCE: Difference = { index: 5, checksum: "a", own: "b", node: 1, term: 1 };

/** The replica fields that the rebuilder uses. */
interface Stub {
  group: number;
  name: string;
  leading: boolean;
  whole: boolean;
  reached: number;
  leader: number;
  term: number;
  quarantine: Pick<Quarantine, "from" | "isLost" | "add" | "trust"> | null;
  copy(): StateCopy;
}

/** Nodes 1, 2 and 3, of which 1 leads. */
class World {
  readonly timers = new VirtualClock();
  readonly handlers = new Map<number, Map<string, RpcHandler>>();
  readonly rebuilds = new Map<number, ReplicaRebuilder>();
  readonly replicas = new Map<number, Stub>();
  readonly installed: { node: number; index: number; bytes: number[] }[] = [];
  readonly received = new Map<number, number[]>();
  readonly log: string[] = [];
  readonly down = new Set<number>();
  readonly full = new Set<number>();
  readonly behind = new Set<number>();
  open = 0;

  constructor() {
    for (const node of [1, 2, 3]) this.add(node);
  }

  async settle(milliseconds = 0): Promise<void> {
    for (let left = milliseconds; left >= 0; left -= 50) {
      for (let turn = 0; turn < 20; turn++) await new Promise((resolve) => setImmediate(resolve));
      if (left > 0) this.timers.advance(50);
    }
  }

  replica(node: number): Stub {
    return this.replicas.get(node) as Stub;
  }

  quarantine(node: number, isLost = false): void {
    const replica = this.replica(node);
    const release = () => {
      replica.quarantine = null;
      replica.whole = true;
    };
    replica.whole = false;
    replica.quarantine = {
      ...{ from: 10, isLost },
      add: async (piece, isFirst) => {
        if (this.full.has(node) && !isFirst) throw new RaftKVError("STORAGE_FULL", "no room");
        this.received.set(node, [...(isFirst ? [] : (this.received.get(node) ?? [])), ...piece]);
      },
      trust: () => {
        this.log.push(`${node} trusts itself`);
        release();
      },
    };
  }

  begin(node: number): void {
    this.rebuilds.get(node)?.begin(this.replica(node) as unknown as Replica, DIFFERENCE);
  }

  async call(from: number, to: number, message: RpcMessage): Promise<unknown> {
    const handler = this.handlers.get(to)?.get(message.type);
    if (this.down.has(to) || handler === undefined) throw new RaftKVError("NO_LEADER", "down");
    return handler(message, { node: from, incarnation: 1, isMember: true });
  }

  private add(node: number): void {
    const handlers = new Map<string, RpcHandler>();
    this.handlers.set(node, handlers);
    const pieces = () => [[1], [2], [3], [4]].map((piece) => Uint8Array.from(piece));
    this.replicas.set(node, {
      ...{ group: GROUP, name: "group", leading: node === 1, whole: true },
      ...{ reached: 12, leader: 1, term: 1, quarantine: null },
      copy: () => {
        const left = pieces();
        this.open++;
        const index = this.replica(node).reached;
        return { index, next: () => left.shift() ?? null, close: () => this.open-- };
      },
    });
    const calls = {
      call: (to: number, message: RpcMessage) => this.call(node, to, message),
      handle: (type: string, handler: RpcHandler) => void handlers.set(type, handler),
    };
    const ports = {
      ...{ node, calls },
      replica: () => this.replica(node) as unknown as Replica,
      leader: async () => 0,
      unboundCopy: () => undefined,
      voters: () => [1, 2, 3],
      rebuild: async (_replica: unknown, index: number) => {
        const replica = this.replica(node);
        if (replica.quarantine === null || index < replica.quarantine.from) return false;
        this.installed.push({ node, index, bytes: this.received.get(node) ?? [] });
        replica.quarantine = null;
        replica.whole = true;
        return true;
      },
      transferLeader: async (_group: number, to: number, abandons: boolean) => {
        if (this.behind.has(to) && !abandons) throw new RaftKVError("TIMEOUT", "behind");
        this.log.push(`${node} transfers to ${to}`);
        this.replica(node).leader = to;
      },
      peerDiverged: (_replica: Replica, other: number, { index }: Difference) =>
        void this.log.push(`${node} is notified that ${other} differs at ${index}`),
      rebuilt: () => void this.log.push(`${node} is notified of a rebuilt replica`),
      schedule: (delay: number, callback: () => void) => this.timers.schedule(delay, callback),
      warn: (message: string) => void this.log.push(`${node} warns: ${message.slice(0, 20)}`),
    };
    this.rebuilds.set(node, new ReplicaRebuilder(ports));
  }
}

test("copies the leader's state and notifies it of both divergence and completion", async () => {
  const world = new World();
  world.quarantine(2);
  world.begin(2);
  await world.settle();
  expect(world.installed).toEqual([{ node: 2, index: 12, bytes: [1, 2, 3, 4] }]);
  expect(world.log).toEqual([
    "1 is notified that 2 differs at 5",
    "1 is notified of a rebuilt replica",
  ]);
  expect(world.open).toBe(0);
});

test("retries while the leader is missing or lagging", async () => {
  const world = new World();
  world.quarantine(2);
  world.down.add(1);
  world.begin(2);
  await world.settle(5 * REBUILD_RETRY_MS);
  world.down.clear();
  world.replica(1).reached = 9;
  await world.settle(5 * REBUILD_RETRY_MS);
  world.replica(1).whole = false;
  world.replica(1).reached = 13;
  await world.settle(5 * REBUILD_RETRY_MS);
  expect(world.installed).toEqual([]);
  world.replica(1).whole = true;
  await world.settle(5 * REBUILD_RETRY_MS);
  expect(world.installed.map(({ index }) => index)).toEqual([13]);
});

test("a node without disk space blocks no others, and rebuilds once it has space", async () => {
  const world = new World();
  world.full.add(2);
  for (const node of [2, 3]) {
    world.quarantine(node);
    world.begin(node);
    await world.settle(5 * REBUILD_RETRY_MS);
  }
  expect(world.installed.map(({ node }) => node)).toEqual([3]);
  world.full.clear();
  await world.settle(2 * REBUILD_RETRY_MS);
  expect(world.installed.at(-1)).toEqual({ node: 2, index: 12, bytes: [1, 2, 3, 4] });
});

test("bounds outgoing snapshots and expires idle ones", async () => {
  const world = new World();
  const ask = (node = 3) => world.call(node, 1, { type: "replicaState", group: GROUP, from: 0 });
  for (let given = 0; given < REBUILDS_SENT_AT_ONCE_MAX; given++) await ask(10 + given);
  await expect(ask()).rejects.toMatchObject({ code: "OVERLOADED" });
  expect(world.open).toBe(REBUILDS_SENT_AT_ONCE_MAX);
  await world.settle(REBUILD_IDLE_MS_MAX + 100);
  expect(world.open).toBe(0);
  const { sending } = (await ask()) as { sending: number };
  const piece = (from: number) => world.call(from, 1, { type: "replicaPiece", sending });
  await expect(piece(2)).rejects.toMatchObject({ code: "NO_LEADER" });
  expect(await piece(3)).toEqual(Uint8Array.from([2]));
  world.rebuilds.get(1)?.stop();
  expect(world.open).toBe(0);
});

test("a quarantined leader transfers leadership to a healthy member", async () => {
  const world = new World();
  world.quarantine(2);
  Object.assign(world.replica(2), { leader: 2, term: 2 });
  world.down.add(1);
  await world.rebuilds.get(2)?.elected(world.replica(2) as unknown as Replica);
  expect(world.log).toEqual(["2 transfers to 3"]);
});

test.each([
  [[1], 3],
  [[1, 3], 1],
])(
  "with %j lagging, a quarantined leader transfers to %i instead of trusting itself",
  async (behind, transferee) => {
    const world = new World();
    world.quarantine(2);
    Object.assign(world.replica(2), { leader: 2, term: 2 });
    for (const node of behind) world.behind.add(node);
    await world.rebuilds.get(2)?.elected(world.replica(2) as unknown as Replica);
    expect(world.log).toEqual([`2 transfers to ${transferee}`]);
  },
);

test("a leader without state is never trusted, and transfers once another node can lead", async () => {
  const world = new World();
  world.quarantine(2, true);
  Object.assign(world.replica(2), { leader: 2, term: 2 });
  for (const node of [1, 3]) world.down.add(node);
  const elected = world.rebuilds.get(2)?.elected(world.replica(2) as unknown as Replica);
  await world.settle(10 * REBUILD_RETRY_MS);
  expect(world.log).toEqual([]);
  world.down.delete(3);
  await world.settle(2 * REBUILD_RETRY_MS);
  await elected;
  expect(world.log).toEqual(["2 transfers to 3"]);
});

test("the elected replica becomes authoritative if no other can lead", async () => {
  const world = new World();
  for (const node of [2, 3]) world.quarantine(node);
  Object.assign(world.replica(2), { leader: 2, term: 2 });
  world.down.add(1);
  await world.rebuilds.get(2)?.elected(world.replica(2) as unknown as Replica);
  expect(world.log.at(-1)).toBe("2 trusts itself");
  // The other replica is rebuilt from it.
  Object.assign(world.replica(2), { leading: true, reached: 20 });
  world.replica(3).leader = 2;
  world.begin(3);
  await world.settle();
  expect(world.installed).toEqual([{ node: 3, index: 20, bytes: [1, 2, 3, 4] }]);
});
