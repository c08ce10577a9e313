/** `raft-kv restore DIR` */

import { checkRestoreOptions } from "../../../admin/backup/options.ts";
import { toJson } from "../../../admin/json.ts";
import { parsePrefix } from "../../../admin/operations/browse.ts";
import {
  type RestoreSettings,
  type ReviewPlan,
  restoreBackup,
} from "../../../backup/restoring/restore.ts";
import { describeOmission } from "../../../backup/restoring/restore-plan.ts";
import type { RestoredIds, RestoredKeyspace, RestoreView } from "../../../backup/types.ts";
import { messageOf, RaftKVError } from "../../../base/errors.ts";
import { type CliCommand, EXIT, type Invocation, UsageError } from "../command.ts";
import { CallFailed } from "../connection.ts";
import { count, pluralize } from "../format.ts";
import { ProgressBar } from "../progress.ts";
import { RemoteCluster } from "../remote.ts";
import type { Column, Screen } from "../screen.ts";
import { keyAsJson } from "../words.ts";
import { KEYSPACES, NO_KEYSPACE, namesOf, progressReporter } from "./backup.ts";

const RESTORED: readonly Column<RestoredKeyspace>[] = [
  { title: "KEYSPACE", value: ({ name }) => name },
  { title: "KEYS", right: true, value: ({ keys }) => count(keys) },
  { title: "WRITTEN", right: true, value: ({ placed }) => count(placed) },
  { title: "OVERWRITTEN", right: true, value: ({ overwritten }) => count(overwritten) },
  { title: "UNCHANGED", right: true, value: ({ equal }) => count(equal) },
];
const DELETED: Column<RestoredKeyspace> = {
  title: "DELETED",
  right: true,
  value: ({ deleted }) => count(deleted),
};

/** The partly undone transactions that the warning names. */
const IDS_SHOWN = 5;

export const restore: CliCommand = {
  name: "restore",
  parameters: "DIR",
  summary: "restore a backup into the cluster",
  details:
    "The cluster's nodes and shards may differ from the original's. The whole backup is verified " +
    "before anything is written. An application with the keyspaces' code must be running. Keys " +
    "that already have the same value count as restored, so an interrupted restore can be " +
    "repeated. A key with a different value fails the restore unless --overwrite or --exact is set.\n\n" +
    "To undo a mistake, use --exact with --keyspaces, and first --dry-run. A prefix is plain text " +
    "for string keys, or JSON such as '[\"acme\"]' for array keys. A time has a zone, as " +
    "'2026-11-25 14:30 +01:00', or is an age, as '10 minutes ago'.",
  options: {
    keyspaces: KEYSPACES,
    overwrite: { type: "boolean", help: "overwrite keys whose value differs; deletes nothing" },
    exact: { type: "boolean", help: "overwrite, and delete the keys that the backup lacks" },
    prefix: { type: "string", help: "PREFIX: write and delete only keys with this prefix" },
    as: { type: "string", help: "NAME: restore one keyspace under this name, without alarms" },
    time: { type: "string", help: "TIME: use the last restore point at or before it (the latest)" },
    reapply: { type: "boolean", help: "let partly undone transactions be applied again" },
    "dry-run": { type: "boolean", help: "check and count, and change nothing" },
  },
  async run({ server, screen, errors, json, positionals, options, confirm }) {
    const location = positionals[0] as string;
    const settings = settingsOf(options);
    const { target } = new RemoteCluster(server);
    const bar = new ProgressBar(screen, json);
    const onProgress = progressReporter(bar);
    const isAsked = options.yes !== true;
    const review: ReviewPlan = async (plan, count) => {
      bar.clear();
      if (!isAsked) return json ? undefined : showPlan(screen, plan);
      const counted = await count();
      bar.clear();
      // Standard output is for the result.
      showPlan(errors, plan);
      showCounts(errors, counted, settings);
      await confirm(`Restore through ${server.address}, ${describeEffect(settings, counted)}?`);
    };
    const view = await restoreBackup(location, target, { ...settings, onProgress }, review).catch(
      suggestOverwrite,
    );
    bar.clear();
    if (json) screen.json(view);
    else {
      if (isAsked || settings.dryRun) showPlan(screen, view);
      showCounts(screen, view, settings);
      screen.line(describeResult(settings, view));
    }
    return EXIT.good;
  },
};

/** @throws UsageError */
function settingsOf(options: Invocation["options"]): RestoreSettings {
  const { overwrite, exact, prefix, as, time, reapply, "dry-run": dryRun } = options;
  const keyspaces = namesOf(options.keyspaces, NO_KEYSPACE);
  try {
    return checkRestoreOptions({
      ...{ keyspaces, overwrite, exact, dryRun, reapply, time },
      ...(typeof prefix === "string" && { prefix: parsePrefix(prefix) ?? "" }),
      ...(as !== undefined && { as }),
    });
  } catch (error) {
    throw new UsageError(messageOf(error));
  }
}

function describeEffect({ prefix }: RestoreSettings, view: RestoreView): string {
  const names = view.keyspaces.map(({ name }) => name).join(", ");
  const within = prefix === undefined ? "" : ` with the prefix ${keyAsJson(toJson(prefix))}`;
  const [written, deleted] = [total(view, "placed"), total(view, "deleted")];
  return `from ${view.from.name} at ${view.time} into ${view.into.name}, writing ${pluralize(written, "key")} and deleting ${pluralize(deleted, "key")}${within} in ${names}`;
}

function describeResult({ dryRun }: RestoreSettings, view: RestoreView): string {
  const [written, deleted] = [total(view, "placed"), total(view, "deleted")];
  if (dryRun)
    return `dry run: this would write ${pluralize(written, "key")} and delete ${pluralize(deleted, "key")}. Nothing was changed`;
  if (view.warning !== undefined && deleted === 0) return "no key was restored or deleted";
  return `restored the state of ${view.from.name} at ${view.time}`;
}

function showPlan(screen: Screen, plan: Parameters<ReviewPlan>[0]): void {
  const { from, into, time, omitted, leftAlone } = plan;
  screen.line(`from  cluster ${from.name} (${from.id}) at ${time}`);
  screen.line(
    `into  ${from.id === into.id ? "the same cluster" : `cluster ${into.name} (${into.id})`}`,
  );
  for (const it of omitted) warn(screen, `the backup lacks ${describeOmission(it)}`);
  for (const [reason, all] of Map.groupBy(leftAlone, (it) => it.reason))
    screen.line(`left alone: ${all.map(({ name }) => name).join(", ")} (${reason})`);
}

function showCounts(screen: Screen, view: RestoreView, settings: RestoreSettings): void {
  const { exact } = settings;
  const columns = exact ? [...RESTORED, DELETED] : RESTORED;
  screen.table(columns, view.keyspaces, "there is no keyspace to restore");
  for (const {
    name,
    replacedJobs,
    addedIndexes,
    skippedIndexes,
    hookCalls,
    note,
  } of view.keyspaces) {
    if (hookCalls)
      screen.line(`${name}: ${pluralize(hookCalls, "pending hook call")} from the backup`);
    if (replacedJobs)
      warn(screen, `${name}: the saved jobs replace its ${pluralize(replacedJobs, "job")}`);
    if (addedIndexes) screen.line(`${name}: indexes added: ${addedIndexes.join(", ")}`);
    if (skippedIndexes)
      warn(screen, `${name}: saved indexes not added: ${skippedIndexes.join(", ")}`);
    if (note) screen.line(`${name}: ${note}`);
  }
  if (view.ids !== undefined) showIds(screen, view.ids, settings);
  if (view.warning !== undefined) warn(screen, view.warning);
}

function warn(screen: Screen, text: string): void {
  screen.line(screen.paint(text, "yellow"));
}

function showIds(screen: Screen, ids: RestoredIds, { reapply }: RestoreSettings): void {
  const { saved, forgotten, partlyUndone, examples = [] } = ids;
  screen.line(
    `idempotency keys: ${count(saved)} from the backup, ${count(forgotten)} of undone writes that can be applied again`,
  );
  if (partlyUndone === 0) return;
  const keyspaces = [...new Set(examples.flatMap((it) => it.keyspaces))].join(", ");
  const named = examples.slice(0, IDS_SHOWN).map(({ id }) => JSON.stringify(id));
  const more = partlyUndone > named.length ? " and others; --json names up to 100" : "";
  const lines = [
    `${pluralize(partlyUndone, "transaction")} also wrote keys in ${keyspaces} that this restore leaves alone: ${named.join(", ")}${more}`,
    reapply
      ? "Feeding them again repeats all their writes, including those"
      : "Feeding them again has no effect. Restore with --exact, no --prefix, and those keyspaces in --keyspaces too, or add --reapply to have all their writes repeated",
  ];
  for (const text of lines) warn(screen, text);
}

function total({ keyspaces }: RestoreView, field: "placed" | "deleted"): number {
  return keyspaces.reduce((sum, keyspace) => sum + keyspace[field], 0);
}

function suggestOverwrite(error: unknown): never {
  if (!(error instanceof RaftKVError) || error.code !== "RESTORE_CONFLICT") throw error;
  const message = error.message.replace(/overwrite (such keys|it)\b/, "$&: --overwrite");
  throw new CallFailed(error.code, message, error.action, error.outcome);
}
