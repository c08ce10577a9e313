/**
 * The child process of a benchmark cluster. It answers each request from its parent with
 * `{ id, result }` or `{ id, error }`. Its arguments are the node options as JSON and, optionally,
 * a built checkout to run instead of this build.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { createNode, SplitMergePolicy } from "raft-kv";
import { openQueue } from "raft-kv/parts";
import { type Callers, runCallers } from "./callers.ts";
import { loadBuild } from "./compare.ts";
import { registers } from "./contenders/raft-kv.ts";
import { counter, forEachGroup, groupNames } from "./idle-groups.ts";
import { type LargeStep, runLargeStep } from "./large-node.ts";
import { runSlowStep, type SlowStep } from "./slow-node.ts";
import { openStreamsShop } from "./streams-shop.ts";

/** A request from the parent process. */
export interface MemberRequest {
  readonly id: number;
  readonly call:
    | ("activate" | "deactivate" | "open" | "run" | "cpu" | "memory" | "ready")
    | ("bindGroups" | "addGroups" | "useGroups" | "workQueues" | "openStreams");
  /** The keyspaces to open. */
  readonly keyspaces?: readonly string[];
  /** The job queues to open. */
  readonly queues?: readonly string[];
  /** The number of application consensus groups, or of queues with workers. */
  readonly groups?: number;
  /** Client load to generate. */
  readonly callers?: Callers;
  /** A step of a large-data workload. */
  readonly large?: LargeStep;
  /** A step of a slow-command workload. */
  readonly slow?: SlowStep;
}

const POLL_MS = 50;

const [, , options = "{}", folder] = process.argv;
const build = folder === undefined ? { createNode, SplitMergePolicy } : await loadBuild(folder);
const node = build.createNode(JSON.parse(options));

/** Adds groups, and waits until each has its three members and a leader. */
async function addGroups(names: readonly string[]): Promise<void> {
  await forEachGroup(names, (name) => node.fleet.addConsensusGroup(name, 3, { module: counter }));
  for (;;) {
    const views = await node.fleet.admin.groups();
    const healthy = views.filter(({ system, state, members }) => {
      return !system && state === "ok" && members.length === 3;
    });
    if (healthy.length === names.length) return;
    await sleep(POLL_MS);
  }
}

/** Opens queues with default options, and starts a worker on each. */
function workQueues(names: readonly string[]): Promise<void> {
  return forEachGroup(names, async (name) =>
    (await openQueue(name, { kv: node.kv })).work(() => {}),
  );
}

async function answer(request: MemberRequest): Promise<string> {
  const { call, keyspaces = [], groups = 0, callers, large, slow } = request;
  const names = groupNames(groups);
  if (call === "memory") return String(process.memoryUsage().rss);
  if (call === "ready") return String((await node.fleet.readiness()).ready);
  if (call === "bindGroups") for (const name of names) node.fleet.bindGroupModule(name, counter);
  if (call === "addGroups") await addGroups(names);
  if (call === "useGroups") await forEachGroup(names, (name) => node.fleet.command(name, 1));
  if (call === "workQueues") await workQueues(names);
  if (call === "openStreams") await openStreamsShop(node.kv);
  if (callers !== undefined) return JSON.stringify(await runCallers(node, callers));
  if (large !== undefined) return JSON.stringify(await runLargeStep(node, large));
  if (slow !== undefined) return String(await runSlowStep(node, slow));
  if (call === "cpu") {
    const { user, system } = process.cpuUsage();
    return String(user + system);
  }
  if (call === "deactivate") {
    await node.fleet.deactivate();
    return "";
  }
  if (call === "activate") {
    await node.fleet.activate("bench");
    await node.kv.init();
  }
  const policy = new build.SplitMergePolicy({ maxShards: 1 });
  for (const name of keyspaces) await node.kv.openKeyspace(name, registers, null, policy);
  for (const name of request.queues ?? []) await openQueue(name, { kv: node.kv, policy });
  return node.fleet.nodeName();
}

process.on("message", (request: MemberRequest) => {
  answer(request).then(
    (result) => process.send?.({ id: request.id, result }),
    (error: unknown) => process.send?.({ id: request.id, error: String(error) }),
  );
});
// Do not outlive an interrupted benchmark.
process.on("disconnect", () => process.exit());
