/**
 * After a storage failure a node receives no cluster updates, so calls that await one must fail.
 */
import { afterEach, expect, it, vi } from "vitest";
import { WorkflowSteps } from "../../../../ts/cluster/resharding/steps.ts";
import type { RaftKVNode } from "../../../../ts/index.ts";
import { STORAGE_FAILURE } from "../../../../ts/replica/addon/frames.ts";
import { createTestCluster } from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf } from "../support/internals.ts";
import { counterModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { failOnUnhandledErrors } from "../support/unhandled.ts";
import { eventually } from "../support/waiting.ts";

failOnUnhandledErrors();
afterEach(() => void vi.restoreAllMocks());
const policy = { maxShards: 4 };

function failStorage(node: RaftKVNode): void {
  coreOf(node).storageFailed(STORAGE_FAILURE.failed, "the disk is broken");
}

it.for(["split", "registration"])("a storage failure ends a %s in progress", async (what) => {
  const node = await openNode();
  await node.kv.openKeyspace("k", counterModule, null, policy);
  vi.spyOn(WorkflowSteps.prototype, "execute").mockImplementation(() => {
    failStorage(node);
    return new Promise(() => undefined);
  });
  const call = () =>
    what === "split"
      ? node.fleet.admin.split("k_0")
      : node.kv.openKeyspace("other", counterModule, null, policy);
  expect((await expectCode(call, "STORAGE_FAILED")).outcome).toBe("unknown");
});

it("a storage failure ends the wait for a new group", async () => {
  const node = await openNode();
  const group = { id: 1_000, name: "new", created: false, members: [], settings: {} };
  const ready = expectCode(() => coreOf(node).groups.ready(group as never), "STORAGE_FAILED");
  failStorage(node);
  await ready;
});

it("a storage failure ends a deactivate in progress", async () => {
  await using cluster = await createTestCluster({ nodes: 3 });
  await cluster.settled();
  const node = cluster.nodes[0]!;
  const core = coreOf(node);
  const { fleetCommand } = core;
  vi.spyOn(core, "fleetCommand").mockImplementation(async (command) => {
    if (command.type !== "leaveNode") return fleetCommand.call(core, command);
    setImmediate(() => core.storageFailure ?? failStorage(node));
    return { ok: true } as never;
  });
  const { outcome } = await expectCode(() => node.fleet.deactivate(), "STORAGE_FAILED");
  expect(outcome).toBe("unknown");
});

it("a storage failure causes one warning, not one per replica that cannot be removed", async () => {
  const node = await openNode();
  await node.kv.openKeyspace("k", counterModule, null, policy);
  const codes: string[] = [];
  node.kv.events.on("warning", ({ code }) => codes.push(code));
  const removing = vi.spyOn(coreOf(node).engine, "removeGroup").mockImplementation(async () => {
    failStorage(node);
    throw coreOf(node).storageFailure;
  });
  await node.kv.deregisterKeyspace("k");
  await eventually("a removal", () => removing.mock.settledResults[0]?.type === "rejected");
  expect(codes).toEqual(["STORAGE_FAILED"]);
});

it("a storage failure is the first problem in the node's status", async () => {
  const node = await openNode();
  failStorage(node);
  const { problems, node: name } = await node.fleet.admin.status();
  expect(problems[0]).toMatch(new RegExp(`^node ${name}.*STORAGE_FAILED.*the disk is broken`));
});
