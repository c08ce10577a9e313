/** Replica reports from before a move must not cause a group to be declared lost. */
import { expect, onTestFinished, test, vi } from "vitest";
import { FLEET_GROUP } from "../../../ts/cluster/placement/state.ts";
import { GroupRecovery } from "../../../ts/cluster/recovery/coordinator.ts";
import {
  MEMORY_GROUP_POLL_MS,
  MemoryGroupRecovery,
} from "../../../ts/cluster/recovery/memory-groups.ts";
import { Fleet } from "./placement/harness.ts";

const LED = { voterSets: [[1]], established: true };

/** A fleet leader with one single-replica group, whose surveys get these replies. */
function surveying(
  call: (node: number, request: { step: string }) => unknown,
  durability: "memory" | "fsync" = "memory",
) {
  const fleet = Fleet.of(1, 2, 3);
  fleet.send({ type: "drainNode", node: 3, drained: true });
  const added = { name: "g", replicas: 1, module: "m", settings: {}, token: "t" };
  fleet.send({ type: "addGroup", ...added, durability });
  fleet.settle();
  const { id, members } = fleet.group("g");
  const fleetCommand = vi.fn();
  const core = {
    calls: { call, handle: () => {} },
    host: { replica: () => ({ leading: true }) },
    fleetRequest: fleet.send.bind(fleet),
    ...{ fleetCommand, checkOpen: () => {}, log: () => {} },
    nameOf: (node: number) => fleet.state.nodes.get(node)?.name,
    get fleet() {
      return fleet.state;
    },
  } as never;
  const discovery = {
    rollCall: () => ({ named: [1, 2, 3], present: [] }),
    waitForReadmission: async () => {},
  };
  const cluster = { isJoined: true, waitUntilRejoined: () => {}, discovery };
  const recovery = new GroupRecovery(core, cluster as never, {} as never);
  const drain = () => fleet.send({ type: "drainNode", node: members[0]!, drained: true });
  return { fleet, core, recovery, fleetCommand, id, holder: members[0], drain };
}

test("a group that moves off an unresponsive node during a survey is not lost", async () => {
  const { fleet, recovery, id, holder, drain } = surveying((node) => {
    if (node !== holder) return [];
    drain();
    fleet.settle();
    throw new Error("the answer is lost");
  });
  expect((await recovery.recoverInMemory([id])).get(id)).toBe("waiting");
  // Now its current member reports no replica.
  expect((await recovery.recoverInMemory([id])).get(id)).toBe("lost");
});

test("recoverGroups does not report a group as lost that moves during a survey", async () => {
  let hasMoved = false;
  const { fleet, recovery, fleetCommand, id, holder, drain } = surveying(async (node, { step }) => {
    if (step !== "holdings") return [];
    if (fleetCommand.mock.calls.length === 0) return [[FLEET_GROUP, LED]];
    if (node !== holder) return hasMoved ? [[id, LED]] : [];
    await Promise.resolve();
    drain();
    fleet.settle();
    hasMoved = true;
    return [];
  });
  const lostNodes = [fleet.state.nodes.get(3)?.name];
  const { groups } = await recovery.recover({ lostNodes, acceptDataLoss: true });
  expect(hasMoved).toBe(true);
  expect(groups.filter(({ action }) => action !== "kept")).toEqual([]);
});

test("a group with an unconfirmed move is recreated only after two empty surveys", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { fleet, core, recovery, fleetCommand, id, drain } = surveying(() => []);
  drain();
  fleet.send({ type: "balance", limit: 8 });
  new MemoryGroupRecovery(core, () => recovery, vi.fn()).start();
  await vi.advanceTimersByTimeAsync(1);
  expect(fleetCommand).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(MEMORY_GROUP_POLL_MS);
  expect(fleetCommand.mock.calls).toEqual([[{ type: "renewGroup", group: id }]]);
});

test("adopts the recovered one of two orphans, and records one rewind despite retries", async () => {
  const forced: number[] = [];
  const { fleet, recovery, fleetCommand, id, holder } = surveying((node, { step }) => {
    if (step === "force" && forced.push(node) === 1) throw new Error("not now");
    if (step !== "holdings") return [];
    const stray = { term: 1, lastTerm: 1, lastIndex: node, voterSets: [[holder]], members: [] };
    return [
      [FLEET_GROUP, LED],
      [id, forced.length < 2 ? stray : null],
    ];
  }, "fsync");
  fleetCommand.mockImplementation((command) => fleet.send(command));
  const lostNodes = [fleet.state.nodes.get(holder!)?.name];
  await recovery.recover({ lostNodes, acceptDataLoss: true });
  expect(forced).toEqual([3, 3]);
  expect(fleet.group("g")).toMatchObject({ members: [3], rewound: { times: 1 } });
});
