/** `raft-kv restore DIR` */

import { checkRestoreOptions } from "../../../admin/backup/options.ts";
import { withNewerKeyspaces } from "../../../admin/backup-file/newer-keyspaces.ts";
import { withBackup } from "../../../admin/backup-file/open.ts";
import { type RestoreSettings, restoreOpened } from "../../../admin/backup-file/restore.ts";
import { selectSaved } from "../../../admin/backup-file/restore-scope.ts";
import type {
  RestoredIds,
  RestoredKeyspace,
  RestoreView,
} from "../../../admin/backup-file/types.ts";
import { toJson } from "../../../admin/json.ts";
import { parsePrefix } from "../../../admin/operations/browse.ts";
import { messageOf, RaftKVError } from "../../../base/errors.ts";
import { type CliCommand, EXIT, type Invocation, UsageError } from "../command.ts";
import { CallFailed } from "../connection.ts";
import { count, pluralize } from "../format.ts";
import { ProgressBar } from "../progress.ts";
import { RemoteCluster } from "../remote.ts";
import type { Column, Screen } from "../screen.ts";
import { keyAsJson } from "../words.ts";
import { KEYSPACES, NO_KEYSPACE, namesOf, progressReporter, showLost } from "./backup.ts";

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
    overwrite: { type: "boolean", help: "overwrite keys whose value differs" },
    exact: { type: "boolean", help: "overwrite, and delete the keys that the backup lacks" },
    prefix: { type: "string", help: "PREFIX: write and delete only keys with this prefix" },
    as: { type: "string", help: "NAME: restore one keyspace under this name, without alarms" },
    time: { type: "string", help: "TIME: use the last restore point at or before it (the latest)" },
    reapply: { type: "boolean", help: "let partly undone transactions be applied again" },
    "dry-run": { type: "boolean", help: "check and count, and change nothing" },
  },
  async run({ server, screen, json, positionals, options, confirm }) {
    const location = positionals[0] as string;
    const settings = settingsOf(options);
    const { target } = new RemoteCluster(server);
    const ownCluster = async () => (await target.source.describe()).clusterId;
    // Opened once, so that a newer restore point cannot replace the confirmed one.
    const view = await withBackup(location, { ...settings, ownCluster }, async (opened) => {
      const backup = await withNewerKeyspaces(opened, target.source, settings);
      const run = (dryRun: boolean) => {
        const onProgress = progressReporter(new ProgressBar(screen, json));
        const given = { ...settings, dryRun, onProgress };
        return restoreOpened(backup, location, target, given).catch(suggestOverwrite);
      };
      const keyspaces = selectSaved(backup.view, settings);
      if (!json) showLost(screen, { ...backup.view, keyspaces });
      if (settings.dryRun) return run(true);
      const { clusterName, startedAt } = backup.view;
      const keys = keyspaces.reduce((sum, it) => sum + it.keys, 0);
      const isCounted = options.yes !== true && (settings.exact || settings.prefix !== undefined);
      const size = isCounted ? "" : ` with ${pluralize(keys, "key")}`;
      await confirm(
        `Restore the backup of ${clusterName} taken at ${startedAt}${size} through ` +
          `${server.address}, ${describeEffect(settings, isCounted ? await run(true) : undefined)}?`,
      );
      return run(false);
    });
    if (json) screen.json(view);
    else show(screen, view, settings);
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

function describeEffect(settings: RestoreSettings, counted: RestoreView | undefined): string {
  const { overwrite, prefix, as } = settings;
  if (counted === undefined) {
    const how = overwrite ? "overwriting keys that differ" : "without overwriting existing keys";
    return as === undefined ? how : `as ${as}, ${how}`;
  }
  const names = counted.keyspaces.map(({ name }) => name).join(", ");
  const within = prefix === undefined ? "" : ` with the prefix ${keyAsJson(toJson(prefix))}`;
  const [written, deleted] = [total(counted, "placed"), total(counted, "deleted")];
  return `writing ${pluralize(written, "key")} and deleting ${pluralize(deleted, "key")}${within} in ${names}`;
}

function show(screen: Screen, view: RestoreView, settings: RestoreSettings): void {
  const { exact, prefix, dryRun, time } = settings;
  const columns = exact ? [...RESTORED, DELETED] : RESTORED;
  screen.table(columns, view.keyspaces, "the backup has no keyspaces");
  if (view.ids !== undefined) showIds(screen, view.ids, settings);
  if (prefix !== undefined && view.keys === 0) {
    const hint = typeof prefix === "string" ? ". For array keys, write an array: '[\"acme\"]'" : "";
    const text = `no key of the backup has the prefix ${keyAsJson(toJson(prefix))}${hint}`;
    screen.line(screen.paint(text, "yellow"));
  }
  if (dryRun) {
    const [written, deleted] = [total(view, "placed"), total(view, "deleted")];
    screen.line(
      `dry run: restoring the state of ${view.time} would write ${pluralize(written, "key")} and ` +
        `delete ${pluralize(deleted, "key")}. Nothing was changed`,
    );
  } else if (exact || time !== undefined) screen.line(`restored the state of ${view.time}`);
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
  for (const text of lines) screen.line(screen.paint(text, "yellow"));
}

function total({ keyspaces }: RestoreView, field: "placed" | "deleted"): number {
  return keyspaces.reduce((sum, keyspace) => sum + keyspace[field], 0);
}

function suggestOverwrite(error: unknown): never {
  if (!(error instanceof RaftKVError) || error.code !== "RESTORE_CONFLICT") throw error;
  const message = error.message.replace(/overwrite (such keys|it)\b/, "$&: --overwrite");
  throw new CallFailed(error.code, message, error.action, error.outcome);
}
