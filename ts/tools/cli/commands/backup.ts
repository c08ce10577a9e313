/** `raft-kv backup DIR`, `raft-kv abandon-restore` */
import { readRestoreTime } from "../../../admin/backup/restore-time.ts";
import { verifyBackup } from "../../../backup/open.ts";
import type {
  BackupKeyspace,
  BackupProgress,
  BackupView,
  OnProgress,
} from "../../../backup/types.ts";
import { saveBackup } from "../../../backup/writing/save.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";
import { bytes, count, pluralize } from "../format.ts";
import { ProgressBar } from "../progress.ts";
import { RemoteCluster } from "../remote.ts";
import type { Column, Screen } from "../screen.ts";
import { interruptible } from "../signals.ts";

export const KEYSPACES = {
  type: "string",
  help: "A,group:B: only these keyspaces and groups (default all)",
  isList: true,
} as const;
export const NO_KEYSPACE = "--keyspaces names no keyspace: omit it to select all";

const SAVED: readonly Column<BackupKeyspace>[] = [
  { title: "KEYSPACE", value: ({ name }) => name },
  { title: "KEYS", right: true, value: ({ keys }) => count(keys) },
  { title: "SHARDS", right: true, value: ({ ranges }) => count(ranges.length) },
  { title: "SIZE", right: true, value: (keyspace) => bytes(keyspace.bytes) },
  { title: "FILE", value: ({ file }) => file },
];

export const backup: CliCommand = {
  name: "backup",
  parameters: "DIR",
  summary: "write a backup, or check one with --status",
  details:
    "Writes an online backup of all keyspaces to a new directory. Each shard is captured " +
    "at one point in time and includes every write acknowledged before the backup began. " +
    "All keys are from one moment, so no transaction is captured in part. " +
    "Consensus groups are included, as group:NAME. The backup is complete once DIR has its backup.json.\n\n" +
    "DIR can be s3://BUCKET/PREFIX, also for restore. That needs the packages @aws-sdk/client-s3 " +
    "and @aws-sdk/lib-storage, and uses the AWS_* variables, such as AWS_ENDPOINT_URL.\n\n" +
    "--status verifies every byte of the backup in DIR and lists its contents. It needs no cluster.",
  options: {
    keyspaces: KEYSPACES,
    lost: {
      type: "string",
      help: "A,B: skip these shards, which have no replica left",
      isList: true,
    },
    "lost-from": { type: "string", help: "DIR: copy the lost shards from this earlier backup" },
    status: { type: "boolean", help: "verify and describe an existing backup" },
    time: { type: "string", help: "TIME: with --status, the last restore point up to this time" },
  },
  async run({ server, screen, json, positionals: given, options }) {
    const directory = given[0] as string;
    const onProgress = progressReporter(new ProgressBar(screen, json));
    const keyspaces = namesOf(options.keyspaces, NO_KEYSPACE);
    const lost = namesOf(options.lost, "--lost names no shard");
    const lostFrom = options["lost-from"] as string | undefined;
    if (lostFrom === "") throw new UsageError("--lost-from names no directory");
    if (lostFrom !== undefined && lost === undefined)
      throw new UsageError("--lost-from needs --lost: the shards to copy from that backup");
    if (options.status === true && (keyspaces ?? lost) !== undefined)
      throw new UsageError("--status checks the whole backup: omit --keyspaces and --lost");
    if (options.time !== undefined && options.status !== true)
      throw new UsageError("--time selects a restore point to verify: add --status");
    const time = options.time === undefined ? undefined : readRestoreTime(options.time);
    const how = { keyspaces, lost, lostFrom, onProgress };
    const view =
      options.status === true
        ? await verifyBackup(directory, { onProgress, time })
        : await interruptible((signal) =>
            saveBackup(new RemoteCluster(server, signal), directory, { ...how, signal }),
          );
    if (json) screen.json(view);
    else show(screen, directory, view, options.status === true);
    return EXIT.good;
  },
};

export const abandonRestore: CliCommand = {
  name: "abandon-restore",
  parameters: "",
  summary: "resume work after an interrupted restore",
  details:
    "Jobs, schedules and alarms wait during a restore or import, and hooks during a restore. If it " +
    "was interrupted, running it again completes the data and resumes them. This command resumes " +
    "them with the data that is there.",
  async run({ server, screen, json, confirm }) {
    await confirm("Resume jobs, schedules, alarms and hooks, although their data may be missing?");
    const view = await server.call<{ keyspaces: string[] }>("restore/abandon", {});
    const { keyspaces } = view;
    if (json) screen.json(view);
    else if (keyspaces.length === 0) screen.line("no restore or import is unfinished");
    else screen.line(`resumed ${keyspaces.join(", ")}`);
    return EXIT.good;
  },
};

const STEPS: Readonly<Record<BackupProgress["step"], string>> = {
  save: "written",
  check: "checked",
  unique: "checked for unique indexes",
  delete: "compared for deletion",
  place: "restored",
};

export function progressReporter(bar: ProgressBar): OnProgress {
  return ({ step, keyspace, keys, done }) => {
    const percent = `${Math.floor(done * 100)}%`.padStart(4);
    bar.update(done, `${percent} ${keyspace}: ${pluralize(keys, "key")} ${STEPS[step]}`);
  };
}

function show(screen: Screen, directory: string, view: BackupView, isChecked: boolean): void {
  screen.table(SAVED, view.keyspaces, "no keyspaces");
  const what = isChecked ? "intact" : "written";
  screen.line(
    `${directory} is `,
    screen.paint(what, "green"),
    `: ${pluralize(view.keys, "key")}, ${bytes(view.bytes)} of cluster ${view.clusterName}`,
  );
  const ids = view.keyspaces.flatMap(({ ids = [] }) => ids).reduce((sum, it) => sum + it.count, 0);
  if (ids > 0) screen.line(`with ${pluralize(ids, "idempotency key")} of commands`);
  screen.line(screen.paint(`started ${view.startedAt}, finished ${view.finishedAt}`, "dim"));
  showLost(screen, view);
}

/** Warns of the groups and shards that a backup lacks. */
export function showLost(screen: Screen, { keyspaces, omitted = [] }: BackupView): void {
  for (const { name, reason } of omitted)
    screen.line(screen.paint(`${name} is not in the backup: ${reason}`, "yellow"));
  for (const { shard, keys, at, lost } of keyspaces.flatMap(({ ranges }) => ranges)) {
    const what = keys === 0 ? "none of its keys" : `${pluralize(keys, "key")} of it as of ${at}`;
    if (lost) screen.line(screen.paint(`${shard} was lost: the backup has ${what}`, "yellow"));
  }
}

export function namesOf(
  option: string | boolean | undefined,
  ifEmpty: string,
): readonly string[] | undefined {
  if (typeof option !== "string") return undefined;
  const names = option.split(",").filter((name) => name !== "");
  if (names.length > 0) return names;
  throw new UsageError(ifEmpty);
}
