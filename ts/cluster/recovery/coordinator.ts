/** Disaster recovery after a permanent loss of quorum (`RaftFleet.recoverGroups`). */
import { isDeepStrictEqual } from "node:util";
import { isInMemory } from "../../base/durability.ts";
import { messageOf, RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { LOST_CALL_MS } from "../../base/limits.ts";
import {
  checkNames,
  describeInput,
  invalidOption,
  isRecord,
  validateInput,
} from "../../base/validation.ts";
import type { LocalGroups } from "../groups/local-groups.ts";
import type { ClusterMember } from "../membership/cluster-member.ts";
import type { RollCall } from "../membership/discovery.ts";
import type { NodeContext } from "../node-context.ts";
import { CATCH_UP } from "../placement/commands.ts";
import { type FleetGroup, isPartOf } from "../placement/group.ts";
import { isLost, SEE_LOST_SHARD } from "../placement/lost-nodes.ts";
import {
  FLEET_GROUP,
  FLEET_NAME,
  type FleetState,
  groupById,
  holdersOf,
} from "../placement/state.ts";
import {
  type GroupFacts,
  mostUpToDate,
  purgedMinority,
  type RecoveryStep,
  type ReplicaReport,
  recoveryStep,
} from "./plan.ts";
import type { RecoveredGroup, RecoveryResult } from "./result.ts";
import { type RecoveryRequest, type ReplicaReports, Survivor } from "./survivor.ts";

/** Time that a restarted survivor gets to learn the names of its cluster's nodes. */
const LOST_NAMES_MS = 5_000;
/** Timeout for a survivor to list its replicas. */
const HOLDINGS_CALL_MS = 10_000;
/** Timeout for a survivor to become a group's only voter. */
const RECOVER_CALL_MS = 30_000;
/** Poll interval for groups that may still recover without intervention. */
const RECOVERY_PAUSE_MS = 250;
/** Time after which recovery reports a group that has a quorum but no leader. */
const RECOVERY_WAIT_MS = 20_000;
/** Terms that a recovery skips: more than the lost majority could have used unobserved. */
const RECOVERY_TERMS = 1_000_000;

const NO_FLEET =
  "this node was replaced, and finds no survivor that knows the cluster: recover on another one";

/** The survivors' replica reports. */
interface Survey {
  /** The fleet's state at the start of the survey. */
  readonly fleet: FleetState;
  readonly byGroup: ReadonlyMap<number, ReadonlyMap<number, ReplicaReport | null>>;
  readonly asked: readonly number[];
  readonly answered: ReadonlySet<number>;
}

/**
 * Coordinates a recovery. Every step can be repeated after a crash of any node.
 *
 * 1. Discover the survivors (`PeerDiscovery`), and check that none can reach a lost node.
 * 2. Durably fence the lost nodes on all survivors.
 * 3. Recover the fleet group first, so that later steps use the newest fleet state.
 * 4. Recover all other groups.
 * 5. Drop the lost nodes from the fleet. Normal balancing then restores the replica counts.
 */
export class GroupRecovery {
  private readonly core: NodeContext;
  private readonly cluster: ClusterMember;
  private readonly survivor: Survivor;

  constructor(core: NodeContext, cluster: ClusterMember, groups: LocalGroups) {
    this.core = core;
    this.cluster = cluster;
    this.survivor = new Survivor(core, cluster, groups);
  }

  /** See `RaftFleet.recoverGroups`. */
  async recover(options: unknown): Promise<RecoveryResult> {
    const names = validateOptions(options);
    const { core } = this;
    const { lost, present } = await this.discoverNodes(names);
    const all = () => this.survivors(lost, present);
    await this.checkUnreachable(all(), lost);
    await this.checkAllReplied(all(), lost);
    await this.ask(all(), { step: "giveUp", lost: [...lost] }, LOST_CALL_MS);
    const [fleet] = await this.recoverAll(
      lost,
      () => [FLEET_GROUP],
      () => this.survey(all(), [FLEET_GROUP]),
    );
    if (fleet?.action === "lost") throw new RaftKVError("NO_LEADER", NO_FLEET);
    if (fleet?.action === "waiting")
      throw notYet(`${fleet.explanation}. The nodes in lostNodes remain fenced`);
    await this.cluster.waitUntilRejoined();
    await core.fleetCommand(CATCH_UP);
    // Recover the directory without delay: starting applications time out waiting for it.
    const groups = await Promise.all([
      this.recoverOthers(lost, true),
      this.cluster.discovery.waitForReadmission(all()).then(() => this.recoverOthers(lost, false)),
    ]);
    await core.fleetCommand({ type: "dropLostNodes", nodes: [...lost] });
    await this.adoptOrphans(lost, groups.flat());
    const concerned = [...(fleet === undefined ? [] : [fleet]), ...groups.flat()];
    return { droppedNodes: names, groups: concerned.flatMap((it) => this.perShard(it)) };
  }

  /** Operators know a shared group's shards, and restore those. */
  private perShard(result: RecoveredGroup): RecoveredGroup[] {
    const { groups } = this.core.fleet;
    const shards = groups.get(result.group)?.shards?.flatMap(({ id }) => groups.byId(id) ?? []);
    return shards?.map(({ name }) => ({ ...result, group: name })) ?? [result];
  }

  /**
   * Recovers in-memory groups from their surviving replicas. "waiting" means that the caller should
   * retry, and "lost" that no replica survived.
   */
  async recoverInMemory(
    groups: readonly number[],
  ): Promise<ReadonlyMap<number, RecoveredGroup["action"]>> {
    const lost = new Set<number>();
    const survey = await this.survey(this.survivors(lost), groups);
    const actions = new Map<number, RecoveredGroup["action"]>();
    const one = async (id: number) => {
      const result = await this.recoverOne(id, lost, survey, false);
      actions.set(id, result?.action ?? "waiting");
    };
    await Promise.all(groups.map(one));
    return actions;
  }

  /** Recovers either the system groups other than the fleet, or the application's groups. */
  private recoverOthers(lost: ReadonlySet<number>, ofSystem: boolean): Promise<RecoveredGroup[]> {
    const isMeant = ({ id, state, system }: FleetGroup) =>
      state === "active" && system === ofSystem && id !== FLEET_GROUP;
    const affected = () =>
      this.core.fleet.groups.raftGroups().flatMap((it) => (isMeant(it) ? [it.id] : []));
    return this.recoverAll(lost, affected, async () => {
      const survey = await this.survey(this.survivors(lost), ofSystem ? affected() : undefined);
      // Catch up, so that a member that has just joined is not mistaken for a removed node.
      await this.core.fleetCommand(CATCH_UP);
      return survey;
    });
  }

  /** Updates the target of each group that was recovered from an orphan replica. */
  private async adoptOrphans(
    lost: ReadonlySet<number>,
    recovered: RecoveredGroup[],
  ): Promise<void> {
    const { groups } = this.core.fleet;
    const ids = groups.raftGroups().flatMap((group) => (isLost(group) ? [group.id] : []));
    if (ids.length === 0) return;
    for (const [group, holdings] of (await this.survey(this.survivors(lost), ids)).byGroup) {
      // The recovered replica may not have reopened yet.
      const name = groupById(this.core.fleet, group)?.name;
      const chosen = recovered.find((it) => it.group === name)?.node;
      const successor = [...holdings].find(
        ([id, it]) => it?.established || this.core.nameOf(id) === chosen,
      );
      const node = (successor ?? mostUpToDate(holdings))?.[0];
      if (node !== undefined) await this.core.fleetCommand({ type: "adoptStray", group, node });
    }
  }

  /** Retries, because a node that has just opened knows its peers only after replaying its log. */
  private async discoverNodes(
    names: readonly string[],
  ): Promise<RollCall & { lost: ReadonlySet<number> }> {
    const { discovery, isJoined } = this.cluster;
    const deadline = new Deadline(LOST_NAMES_MS);
    if (!isJoined) await discovery.waitForInboundProbes();
    for (;;) {
      this.core.checkOpen();
      const roll = await discovery.rollCall();
      try {
        return { ...roll, lost: this.resolve(names, roll.named) };
      } catch (error) {
        if (this.cluster.isJoined || deadline.isOver()) throw error;
        await pause(RECOVERY_PAUSE_MS);
      }
    }
  }

  /** Resolves the names of lost nodes to ids, including nodes that were already dropped. */
  private resolve(names: readonly string[], named: ReadonlySet<number>): ReadonlySet<number> {
    const { core } = this;
    const known = new Map([...core.fleet.lost].map(([id, name]) => [name, id]));
    for (const id of named) known.set(core.nameOf(id), id);
    const found = names.map((name) => {
      const id = known.get(name);
      if (id !== undefined && id !== core.nodeId) return id;
      const problem = id === undefined ? "is not a node of this cluster" : "is this node itself";
      const others = [...named].filter((node) => node !== core.nodeId);
      throw new RaftKVError(
        "INVALID_OPTION",
        `lostNodes names ${describeInput(name)}, which ${problem}; the others are ` +
          `${others.map((node) => core.nameOf(node)).join(", ") || "none"}`,
      );
    });
    return new Set(found);
  }

  private survivors(lost: ReadonlySet<number>, others: Iterable<number> = []): number[] {
    return [...new Set([...this.core.fleet.nodes.keys(), ...others])].filter((it) => !lost.has(it));
  }

  private async checkUnreachable(nodes: number[], lost: ReadonlySet<number>): Promise<void> {
    const answers = await this.ask(nodes, { step: "reach", lost: [...lost] }, LOST_CALL_MS * 2);
    for (const [survivor, reached] of answers) {
      const [node] = (reached ?? []) as readonly number[];
      if (node === undefined) continue;
      throw new RaftKVError(
        "INVALID_OPTION",
        `${this.core.nameOf(node)} is not lost: it answers ${this.core.nameOf(survivor)}. ` +
          "Stop its process permanently first, or remove it from lostNodes",
        { node: this.core.nameOf(node) },
      );
    }
  }

  /**
   * Runs before the irreversible fencing. Unresponsive nodes might still restore the quorum without
   * data loss, together with a node that is about to be fenced.
   */
  private async checkAllReplied(nodes: number[], lost: ReadonlySet<number>): Promise<void> {
    const survey = await this.survey(nodes, [FLEET_GROUP]);
    const step = recoveryStep(this.factsOf(FLEET_GROUP, lost, survey, false));
    if (step.type === "wait" && step.silent.length > 0) throw notYet(this.explainWait(step));
  }

  private explainWait({ why, silent }: RecoveryStep & { type: "wait" }): string {
    const nodes = silent.map((node) => this.core.nameOf(node)).join(", ");
    const advice = nodes === "" ? "" : ` (${nodes}): start them, or name them as lost as well`;
    return `${why}${advice}; then call recoverGroups again`;
  }

  /** Sends a request to each node. A failed call yields `undefined`. */
  private async ask(
    nodes: readonly number[],
    request: RecoveryRequest,
    timeoutMs: number,
  ): Promise<Map<number, unknown>> {
    const answers = new Map<number, unknown>();
    const one = async (node: number) => {
      answers.set(node, await this.survivor.send(node, request, timeoutMs).catch(() => undefined));
    };
    await Promise.all(nodes.map(one));
    return answers;
  }

  /** Collects replica reports for `groups`, or for all groups by default. */
  private async survey(asked: readonly number[], groups?: readonly number[]): Promise<Survey> {
    const { fleet } = this.core;
    const wanted = groups === undefined ? {} : { groups };
    const answers = await this.ask(asked, { step: "holdings", ...wanted }, HOLDINGS_CALL_MS);
    const byGroup = new Map<number, Map<number, ReplicaReport | null>>();
    const answered = new Set<number>();
    for (const [node, holdings] of answers) {
      if (holdings !== undefined) answered.add(node);
      for (const [group, holding] of (holdings ?? []) as ReplicaReports) {
        byGroup.getOrInsertComputed(group, () => new Map()).set(node, holding);
      }
    }
    return { fleet, byGroup, asked, answered };
  }

  /** Repeats the survey until every group has a result or the deadline passes. */
  private async recoverAll(
    lost: ReadonlySet<number>,
    groups: () => readonly number[],
    takeSurvey: () => Promise<Survey>,
  ): Promise<RecoveredGroup[]> {
    const deadline = new Deadline(RECOVERY_WAIT_MS);
    const results = new Map<number, RecoveredGroup>();
    for (;;) {
      const survey = await takeSurvey();
      const late = deadline.isOver();
      const open = groups().filter((id) => !results.has(id));
      const one = async (id: number) => {
        const result = await this.recoverOne(id, lost, survey, late);
        if (result !== undefined) results.set(id, result);
      };
      await Promise.all(open.map(one));
      if (open.every((id) => results.has(id))) break;
      await pause(RECOVERY_PAUSE_MS, undefined);
      this.core.checkOpen();
    }
    const concerned = ([id, { action }]: [number, RecoveredGroup]) =>
      action !== "kept" || [...lost].some((node) => this.concerns(id, node));
    return [...results].filter(concerned).map(([, result]) => result);
  }

  private concerns(id: number, node: number): boolean {
    const group = groupById(this.core.fleet, id);
    return group !== undefined && isPartOf(group, node);
  }

  private factsOf(
    id: number,
    lost: ReadonlySet<number>,
    { fleet, byGroup, asked, answered }: Survey,
    late: boolean,
  ): GroupFacts {
    const { core } = this;
    const group = groupById(core.fleet, id);
    const holdings = byGroup.get(id) ?? new Map<number, ReplicaReport | null>();
    const forgets = group !== undefined && isInMemory(group);
    // A node outside the fleet counts as lost. For the fleet group, the newest log decides.
    const placed = id === FLEET_GROUP ? [...asked, ...membersIn(holdings)] : asked;
    return {
      holdings,
      known: holdersOf(core.fleet, id),
      hasMoved: group !== groupById(fleet, id),
      created: forgets || (group?.created ?? true),
      forgets,
      isLate: late,
      purged: forgets
        ? purgedMinority(group, (node) => core.fleet.nodes.get(node)?.purged === true)
        : [],
      isLost: (node) => lost.has(node) || !placed.includes(node),
      isSilent: (node) => !answered.has(node),
    };
  }

  /** Executes a group's recovery step. Returns `undefined` if it should be retried. */
  private async recoverOne(
    id: number,
    lost: ReadonlySet<number>,
    survey: Survey,
    late: boolean,
  ): Promise<RecoveredGroup | undefined> {
    const facts = this.factsOf(id, lost, survey, late);
    const step = recoveryStep(facts);
    const name =
      groupById(this.core.fleet, id)?.name ?? (id === FLEET_GROUP ? FLEET_NAME : `${id}`);
    switch (step.type) {
      case "kept":
        return outcome(
          name,
          "kept",
          "nothing is lost: a majority of its replicas survived, or it was never initialized",
        );
      case "lost":
        return outcome(
          name,
          "lost",
          `no survivor has a replica: its data is gone. ${SEE_LOST_SHARD}`,
        );
      case "wait":
        if (!late && step.silent.length === 0) return undefined;
        return outcome(name, "waiting", this.explainWait(step));
      case "force":
        return this.force(id, name, step, facts);
    }
  }

  private async force(
    id: number,
    name: string,
    step: { node: number; term: number; members: readonly number[] },
    { holdings, forgets, isLate }: GroupFacts,
  ): Promise<RecoveredGroup | undefined> {
    const { core } = this;
    const { node, members } = step;
    const { lastTerm, lastIndex } = holdings.get(node) as ReplicaReport;
    const term = step.term + RECOVERY_TERMS;
    const gap = { lastTerm, lastIndex, term };
    // Entries after this index may never have been committed.
    const to = Math.max(...Array.from(holdings.values(), (holding) => holding?.applied ?? 0));
    // Do not record a retry as a second rewind: watches survive only one.
    const isNoted = isDeepStrictEqual(groupById(core.fleet, id)?.gaps?.at(-1), gap);
    try {
      if (id !== FLEET_GROUP && !isNoted)
        await core.fleetRequest({ type: "noteRewind", group: id, to, ...(!forgets && { gap }) });
      await this.survivor.send(
        node,
        { step: "force", group: id, term, members, gap },
        RECOVER_CALL_MS,
      );
    } catch (error) {
      if (!isLate) return undefined;
      const reason = messageOf(error);
      const where = core.nameOf(node);
      return outcome(name, "waiting", `${where} could not take it over (${reason}); call again`);
    }
    const from = core.nameOf(node);
    core.log(
      "warn",
      `group ${name} was recovered from the log of ${from}, up to entry ${lastIndex}`,
    );
    const explanation =
      `a majority of its replicas is lost: it was recovered from the log of ${from}, up to entry ` +
      `${lastIndex}; later entries stored only on lost nodes are gone`;
    return { ...outcome(name, "recovered", explanation), node: from, lastIndex };
  }
}

/** The members according to the most up-to-date log. */
function membersIn(holdings: GroupFacts["holdings"] = new Map()): readonly number[] {
  return mostUpToDate(holdings)?.[1].members ?? [];
}

function outcome(
  group: string,
  action: RecoveredGroup["action"],
  explanation: string,
): RecoveredGroup {
  const mayHaveLostData = action === "recovered" || action === "lost";
  return { group, action, node: null, lastIndex: null, mayHaveLostData, explanation };
}

/** Validates the options and returns the lost nodes' names. @throws `INVALID_OPTION` */
function validateOptions(options: unknown): string[] {
  return validateInput("INVALID_OPTION", "The argument of recoverGroups", () => {
    if (!isRecord(options)) {
      throw invalidOption("The argument", options, "{ lostNodes, acceptDataLoss: true }");
    }
    checkNames("option of recoverGroups", options, ["lostNodes", "acceptDataLoss"]);
    const { lostNodes, acceptDataLoss } = options;
    if (acceptDataLoss !== true) {
      const expected =
        "true: entries stored only on the lost nodes are discarded, even if acknowledged";
      throw invalidOption("acceptDataLoss", acceptDataLoss, expected);
    }
    const names = Array.isArray(lostNodes) ? lostNodes : [];
    if (names.length === 0 || !names.every((name) => typeof name === "string")) {
      throw invalidOption("lostNodes", lostNodes, "an array of names of nodes");
    }
    return [...new Set(names as string[])];
  });
}

function notYet(why: string): RaftKVError {
  return new RaftKVError("NO_LEADER", `the fleet cannot be recovered yet: ${why}`);
}
