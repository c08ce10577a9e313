/** `raft-kv import`: loads JSON Lines or a Redis database into a keyspace. */
import { open } from "node:fs/promises";
import { findDestination, STORE_NAME } from "../../../admin/import-export/destination.ts";
import {
  type ImportCounts,
  type ImportSource,
  importRecords,
} from "../../../admin/import-export/import.ts";
import { JsonLinesSource } from "../../../admin/import-export/json-lines.ts";
import { RedisSource } from "../../../admin/import-export/redis.ts";
import { parseRedisUrl, RedisConnection } from "../../../admin/import-export/redis-connection.ts";
import { databasesWithKeys } from "../../../admin/import-export/redis-server.ts";
import { backupFailed } from "../../../backup/format.ts";
import { checkLocalPath } from "../../../base/backup-location.ts";
import { readVariable } from "../../../base/environment.ts";
import { type CliCommand, EXIT, type Invocation, UsageError } from "../command.ts";
import { count, pluralize } from "../format.ts";
import { StreamProgress } from "../progress.ts";
import { RemoteCluster } from "../remote.ts";
import type { Screen } from "../screen.ts";

/** The `--json` output. */
interface ImportReport extends ImportCounts {
  readonly keyspace: string;
  /** Redis keys that were not copied, by reason. */
  readonly skipped?: Readonly<Record<string, number>>;
  /** Whether a key was kept or skipped, or the Redis server may have only some of the keys. */
  readonly isPartial: boolean;
}

export const importData: CliCommand = {
  name: "import",
  parameters: "[FILE]",
  summary: "load JSON Lines or a Redis database",
  details:
    'Reads one record per line, such as {"key":"name","value":"Ada"}, from FILE or standard ' +
    "input. Optional fields are ttl (milliseconds), expiresAt, alarms and size. Existing keys are " +
    "kept unless --overwrite is set, so an interrupted import can be repeated. The import stops " +
    `at the first invalid line. The keyspace ${STORE_NAME} is created if it is missing.\n\n` +
    "--from-redis copies strings, hashes, lists, sets and sorted sets with their TTLs into a " +
    "store. It needs the package @redis/client. The password can be in RAFT_KV_REDIS_PASSWORD.\n\n" +
    "Exits with 3 if a key was left behind: it exists with other content or was skipped, or the " +
    "Redis server may have only part of the database.",
  options: {
    keyspace: { type: "string", help: `NAME: the keyspace to write to (${STORE_NAME})` },
    create: { type: "boolean", help: "create the keyspace as a store if it is missing" },
    overwrite: { type: "boolean", help: "overwrite existing keys" },
    "dry-run": { type: "boolean", help: "check the input and write nothing" },
    "from-redis": { type: "string", help: "URL: copy from redis://HOST:PORT/DATABASE" },
    match: { type: "string", help: "PATTERN: copy only these Redis keys" },
    integers: { type: "boolean", help: "store Redis strings that hold integers as numbers" },
  },
  async run(invocation) {
    const { screen, json, options } = invocation;
    checkUsage(invocation);
    const report = await (options["from-redis"] === undefined ? fromLines : fromRedis)(invocation);
    if (json) screen.json(report);
    else show(screen, report, options["dry-run"] === true);
    return report.isPartial ? EXIT.degraded : EXIT.good;
  },
};

function checkUsage({ positionals: [file], options }: Invocation): void {
  for (const name of ["keyspace", "from-redis", "match"]) {
    if (options[name] === "") throw new UsageError(`--${name} is empty: give it a value`);
  }
  if (file !== undefined && /^rediss?:/i.test(file))
    throw new UsageError("a Redis URL belongs after --from-redis");
  checkLocalPath("FILE", file ?? "", "Pipe a download into this command, or use restore");
  if (options["from-redis"] !== undefined) {
    if (file !== undefined) throw new UsageError("give either FILE or --from-redis, not both");
  } else if ((options.match ?? options.integers) !== undefined) {
    throw new UsageError("--match and --integers need --from-redis");
  } else if (file === undefined && process.stdin.isTTY) {
    throw new UsageError("there is no input: give FILE or --from-redis, or pipe records in");
  }
}

async function fromLines(invocation: Invocation): Promise<ImportReport> {
  const [path = "-"] = invocation.positionals;
  const name = path === "-" ? "standard input" : path;
  const fail = (error: unknown): never => {
    throw backupFailed(`cannot read ${name}`, error);
  };
  const file = path === "-" ? undefined : await open(path).catch(fail);
  async function* read(): AsyncGenerator<Buffer, void, undefined> {
    try {
      yield* file?.createReadStream({ autoClose: false }) ?? process.stdin;
    } catch (error) {
      fail(error);
    }
  }
  try {
    const stats = await file?.stat();
    const source = new JsonLinesSource(read(), name, stats?.isFile() ? stats.size : undefined);
    return await load(invocation, source, name);
  } finally {
    await file?.close();
  }
}

async function fromRedis(invocation: Invocation): Promise<ImportReport> {
  const { options, errors } = invocation;
  const url = parseRedisUrl(String(options["from-redis"]));
  const password = readVariable(process.env, "RAFT_KV_REDIS_PASSWORD");
  const redis = await RedisConnection.open(url, password);
  try {
    const match = options.match as string | undefined;
    const source = new RedisSource(redis, { match, integers: options.integers === true });
    const report = await load(invocation, source, redis.name);
    const { gaps, skipped } = source;
    const warn = (text: string) => errors.line(errors.paint(text, "yellow"));
    for (const gap of gaps) warn(`the import may be incomplete. ${redis.name} ${gap}`);
    if (report.records === 0 && skipped.size === 0) warn(await explainNoKeys(redis, match));
    const isPartial = report.isPartial || skipped.size > 0 || gaps.size > 0;
    return { ...report, skipped: Object.fromEntries(skipped), isPartial };
  } finally {
    redis.close();
  }
}

async function explainNoKeys(redis: RedisConnection, match: string | undefined): Promise<string> {
  const found = `${redis.name} has no keys${match === undefined ? "" : ` that match ${match}`}`;
  const numbers = await databasesWithKeys(redis);
  if (numbers.length === 0) return found;
  return `${found}. Databases with keys: ${numbers.join(", ")}. End the URL with /NUMBER to choose one`;
}

async function load(
  { server, errors, json, options, confirm }: Invocation,
  source: ImportSource,
  sourceName: string,
): Promise<ImportReport> {
  const keyspace = String(options.keyspace ?? STORE_NAME);
  const [overwrite, isDryRun] = [options.overwrite === true, options["dry-run"] === true];
  const cluster = new RemoteCluster(server);
  const destination = findDestination(await cluster.describe({ withGroups: false }), keyspace, {
    create: options.create === true,
    mustBeStore: source instanceof RedisSource,
  });
  if (overwrite && !isDryRun) {
    await confirm(
      `Import ${sourceName} into ${keyspace} through ${server.address}, overwriting existing keys?`,
    );
  }
  const progress = new StreamProgress(errors, json);
  const onProgress = (records: number) =>
    progress.update(
      source.done,
      `${pluralize(records, "record")} ${isDryRun ? "checked" : "imported"}`,
    );
  try {
    const how = { overwrite, isDryRun, onProgress };
    const counts = await importRecords(source, cluster.target, destination, how);
    return { keyspace, ...counts, isPartial: counts.kept > 0 };
  } finally {
    progress.clear();
  }
}

function show(screen: Screen, report: ImportReport, isDryRun: boolean): void {
  const { keyspace, records, kept, keptExample, skipped = {} } = report;
  const outcomes = (["created", "overwritten", "unchanged", "kept", "expired"] as const)
    .filter((name) => report[name] > 0)
    .map((name) => `${count(report[name])} ${name}`);
  const outcome = isDryRun
    ? "all valid, nothing written"
    : outcomes.join(", ") || "nothing written";
  screen.line(`${pluralize(records, "record")} for ${keyspace}: ${outcome}`);
  const warn = (text: string) => screen.line(screen.paint(text, "yellow"));
  if (kept > 0) {
    warn(`kept existing keys that differ, such as ${keptExample}: --overwrite replaces them`);
  }
  for (const [reason, keys] of Object.entries(skipped)) {
    warn(`skipped ${pluralize(keys, "Redis key")}: ${reason}`);
  }
}
