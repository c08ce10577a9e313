/** Carries out the plan of a restore. */

import { randomUUID } from "node:crypto";
import { RaftKVError } from "../../base/errors.ts";
import { Deadline, pause } from "../../base/flow/deadline.ts";
import { scopeOf } from "../../shard/protocol/restore-scope.ts";
import { ABANDON_ADVICE, toBackupError } from "../common.ts";
import { withBackup } from "../open.ts";
import type { HeldKeyspace, RestoreTarget, TargetKeyspace } from "../ports.ts";
import type { BackupProgress, RestoreOptions, RestoreView } from "../types.ts";
import { KeyspaceRestore } from "./keyspace-restore.ts";
import { IdRestore } from "./restore-ids.ts";
import {
  checkReplacedCopy,
  type PlannedKeyspace,
  planRestore,
  type RestorePlan,
} from "./restore-plan.ts";
import { describeUnmatched, firstSavedKey } from "./unmatched-prefix.ts";

const STILL_HELD = `The keyspaces' jobs, schedules, alarms and hooks, and writes to overwritten keys, wait until you run the restore again, or ${ABANDON_ADVICE}`;

/** How long an exact restore waits for running jobs, and how often it asks. */
const RUNNING_JOBS_WAIT_MS = 10_000;
const RUNNING_JOBS_POLL_MS = 100;

/** Validated options. `time` is in Unix milliseconds. */
export interface RestoreSettings extends RestoreOptions {
  readonly time?: number | undefined;
}

/** Sees the plan before anything is written, and throws to cancel. `count` is its dry run. */
export type ReviewPlan = (
  plan: RestorePlan["shown"],
  count: () => Promise<RestoreView>,
) => Promise<void>;

/** Opens a backup, plans its restore and verifies its files. Only then does it write. */
export function restoreBackup(
  location: string,
  target: RestoreTarget,
  given: RestoreSettings = {},
  review?: ReviewPlan,
): Promise<RestoreView> {
  const options = { ...given, overwrite: given.exact === true || given.overwrite === true };
  const { time, dryRun, onProgress, signal } = options;
  const ownCluster = async () => (await target.source.describe()).clusterId;
  const fail = (error: unknown) => Promise.reject(toBackupError(signal, error));
  return withBackup(location, { time, ownCluster, signal }, async (backup) => {
    const plan = await planRestore(backup, target, options).catch(fail);
    await backup.verify({ onProgress, signal });
    const run = async (dryRun: boolean) => {
      const restore = new Restore(plan, target, { ...options, dryRun });
      return { directory: location, ...(await restore.run().catch(fail)) };
    };
    const counted = plan.replacesCopy ? await run(true) : undefined;
    if (counted !== undefined) checkReplacedCopy(plan, counted);
    const count = async () => counted ?? run(true);
    if (dryRun) return count();
    await review?.(plan.shown, count);
    return run(false);
  });
}

type Step = Exclude<BackupProgress["step"], "save">;

/**
 * One run of a plan. It looks for conflicts in all keyspaces before it writes to any. Equal values
 * count as restored, so an interrupted restore can be repeated. The keyspaces are held from the first
 * write to the last. A failure leaves them held, because their data is incomplete.
 */
class Restore {
  private readonly plan: RestorePlan;
  private readonly target: RestoreTarget;
  private readonly options: RestoreOptions;
  /** Proves to the members that this run still has its claims. */
  private readonly owner = randomUUID();
  private restores: readonly KeyspaceRestore[] = [];

  constructor(plan: RestorePlan, target: RestoreTarget, options: RestoreOptions) {
    this.plan = plan;
    this.target = target;
    this.options = options;
  }

  async run(): Promise<Omit<RestoreView, "directory">> {
    const { plan, target, options } = this;
    const existing = await target.inspect(plan.keyspaces.map(({ wanted }) => wanted));
    this.restores = plan.keyspaces.map((it) => this.restoreOf(it, existing));
    await this.check(this.restores);
    const ids = await (options.dryRun ? this.count() : this.write());
    const keyspaces = this.restores.map(({ counts }) => counts);
    const keys = keyspaces.reduce((sum, it) => sum + it.keys, 0);
    const view = { ...plan.shown, keys, keyspaces, ...(ids.report && { ids: ids.report }) };
    if (keys > 0 || options.prefix === undefined) return view;
    const saved = plan.keyspaces.map((it) => it.saved);
    const example = await firstSavedKey(plan.backup, saved);
    return { ...view, warning: describeUnmatched("the backup", options.prefix, example) };
  }

  private restoreOf(planned: PlannedKeyspace, found: readonly TargetKeyspace[]): KeyspaceRestore {
    const known = found.find(({ name }) => name === planned.wanted.name);
    const into = known && { ...known, owner: this.owner };
    const options = { ...planned.options, dryRun: this.options.dryRun };
    return new KeyspaceRestore(this.plan.backup, { ...planned, options }, this.target, into);
  }

  private async check(restores: readonly KeyspaceRestore[]): Promise<void> {
    const compared = restores.filter(({ needsCheck }) => needsCheck);
    await this.step("check", compared);
    await this.step("unique", restores);
    this.options.signal?.throwIfAborted();
  }

  private async count(): Promise<IdRestore> {
    const ids = await this.planIds();
    await this.step("delete");
    await ids.begin();
    await ids.finish();
    for (const restore of this.restores) await restore.addHookCalls(ids);
    return ids;
  }

  private async write(): Promise<IdRestore> {
    const { target, options } = this;
    const queues = this.restores.flatMap(({ into, sides }) =>
      into?.needsMarks && sides.options.exact ? { ...into, owner: undefined } : [],
    );
    let held: HeldKeyspace[];
    try {
      await this.finishRunningJobs(queues);
      await this.createMissing();
      const point = Date.parse(this.plan.shown.time) || undefined;
      held = this.restores.map(({ into, hasHookCalls, sides: { name, options } }) => {
        const scope = { [options.overwrite ? "blocks" : "adds"]: scopeOf(options.prefix) };
        return { name, number: into?.number, owner: this.owner, ...scope, point, hasHookCalls };
      });
      await target.hold(held, "restore");
    } catch (error) {
      // The first error matters more, and `status` reports a hold that remains.
      if (queues.length > 0) await target.release(queues, "import").catch(() => undefined);
      throw error;
    }
    try {
      // Until the hold, the application could still move unique terms among the overwritten keys.
      const blocked = this.restores.filter(({ sides }) => sides.options.overwrite);
      await this.step("unique", blocked);
      const ids = await this.planIds();
      for (const restore of this.restores) await restore.mark("start");
      await ids.begin();
      await this.step("delete");
      await this.step("place");
      await ids.finish();
      for (const restore of this.restores) await restore.addHookCalls(ids);
      for (const restore of this.restores) await restore.mark("finish");
      await target.release(held, "restore");
      return ids;
    } catch (error) {
      throw stillHeld(toBackupError(options.signal, error));
    }
  }

  /**
   * Replacing a queue would take the leases of its running jobs, which could then run twice at once.
   * The hold of an import starts no more jobs, but lets these finish.
   */
  private async finishRunningJobs(queues: readonly TargetKeyspace[]): Promise<void> {
    const { plan, target, options } = this;
    if (queues.length === 0) return;
    await target.hold(queues, "import");
    const wanted = plan.keyspaces
      .map(({ wanted }) => wanted)
      .filter(({ name }) => queues.some((it) => it.name === name));
    for (const deadline = new Deadline(RUNNING_JOBS_WAIT_MS); ;) {
      const busy = (await target.inspect(wanted)).find(({ jobs }) => jobs?.leased);
      if (busy === undefined) return;
      if (deadline.isOver()) {
        const message = `workers still hold ${busy.jobs?.leased} of the jobs in the queue ${busy.name}. Nothing was restored; pause the queue until they have finished or their leases have expired, or select only the other keyspaces`;
        const details = { keyspace: busy.name, outcome: "not applied" } as const;
        throw new RaftKVError("RESTORE_CONFLICT", message, details);
      }
      await pause(RUNNING_JOBS_POLL_MS);
      options.signal?.throwIfAborted();
    }
  }

  /** Adds keyspaces and indexes only now, so that a restore that conflicts leaves none behind. */
  private async createMissing(): Promise<void> {
    const { plan, target, restores } = this;
    const missing = plan.keyspaces.filter((_, at) => restores[at]?.into === undefined);
    const created = await target.begin(missing.map((it) => ({ ...it.wanted, indexes: undefined })));
    this.restores = plan.keyspaces.map((it, at) =>
      missing.includes(it) ? this.restoreOf(it, created) : (restores[at] as KeyspaceRestore),
    );
    // The application may have created one meanwhile, and its module may declare unique indexes.
    await this.check(this.restores.filter((it) => !restores.includes(it)));
    await target.begin(plan.keyspaces.flatMap(({ wanted }) => (wanted.indexes ? wanted : [])));
  }

  private async planIds(): Promise<IdRestore> {
    const { plan, target, restores, options } = this;
    const ids = new IdRestore(plan.backup, target, restores, options);
    await ids.plan(await target.source.describe());
    return ids;
  }

  /** Runs a step on each keyspace, and reports the progress across all of them. */
  private async step(step: Step, restores = this.restores): Promise<void> {
    const total = restores.reduce((sum, { savedKeys }) => sum + savedKeys, 0);
    let before = 0;
    for (const restore of restores) {
      const { savedKeys, counts } = restore;
      await restore[step]((keys, part) => {
        const done = total === 0 ? part : (before + part * savedKeys) / total;
        this.options.onProgress?.({ step, keyspace: counts.name, keys: before + keys, done });
      });
      before += savedKeys;
    }
  }
}

function stillHeld(error: RaftKVError): RaftKVError {
  const { code, keyspace, group, index, action } = error;
  const isHeld = code !== "RESTORE_SUPERSEDED";
  const message = isHeld ? `${error.message.replace(/\.$/, "")}. ${STILL_HELD}` : error.message;
  // Even if this chunk was not applied, others may have been.
  const details = { cause: error, keyspace, group, index, action, outcome: "unknown" } as const;
  return new RaftKVError(code, message, details);
}
