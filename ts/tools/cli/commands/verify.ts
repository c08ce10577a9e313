/** `raft-kv verify` */
import type { GroupChecksums, GroupView, VerifyView } from "../../../admin/types.ts";
import { VERIFY_CONCURRENCY } from "../../../base/limits.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { CallFailed, type Connection } from "../connection.ts";
import { pluralize, shortName } from "../format.ts";
import { ProgressBar } from "../progress.ts";
import type { Colour, Column } from "../screen.ts";

const COLOURS: Readonly<Record<GroupChecksums["result"], Colour>> = {
  equal: "green",
  different: "red",
  incomplete: "yellow",
};

const COLUMNS: readonly Column<GroupChecksums>[] = [
  { title: "GROUP", value: ({ group }) => group },
  { title: "INDEX", right: true, value: ({ index }) => String(index ?? "-") },
  { title: "RESULT", value: ({ result }) => result, colour: ({ result }) => COLOURS[result] },
  { title: "CHECKSUM", value: checksums },
];

/** The common checksum if all replicas agree, otherwise each node's. */
function checksums({ replicas, result }: GroupChecksums): string {
  if (result === "equal")
    return `${replicas[0]?.checksum} on ${pluralize(replicas.length, "replica")}`;
  return replicas
    .map(
      ({ node, checksum, damaged }) =>
        `${shortName(node)}: ${damaged ? "damaged" : (checksum ?? "-")}`,
    )
    .join(" ");
}

/** Verifies with one request per group, so that progress can be shown. */
async function compare(
  server: Connection,
  name: string | undefined,
  bar: ProgressBar,
): Promise<readonly GroupChecksums[]> {
  const all = name === undefined ? await server.read<GroupView[]>("groups") : [];
  const names = all.filter(({ system, state }) => !system && !["new", "removing"].includes(state));
  const left = name === undefined ? names.map((group) => group.name) : [name];
  const total = left.length;
  const found: GroupChecksums[] = [];
  const work = async () => {
    for (let group = left.shift(); group !== undefined; group = left.shift()) {
      found.push(...(await verifyGroup(server, group, name)));
      bar.update(found.length / total, `${found.length} of ${pluralize(total, "group")}`);
    }
  };
  await Promise.all(Array.from({ length: VERIFY_CONCURRENCY }, work));
  return found.sort((a, b) => a.group.localeCompare(b.group, "en", { numeric: true }));
}

/** Ignores a group that has since been removed, unless the user named it. */
async function verifyGroup(server: Connection, group: string, name: string | undefined) {
  try {
    return (await server.call<VerifyView>("verify", { group })).groups;
  } catch (error) {
    if (name === undefined && error instanceof CallFailed && error.code === "NOT_FOUND") return [];
    throw error;
  }
}

export const verify: CliCommand = {
  name: "verify",
  parameters: "[GROUP]",
  summary: "compare all replicas by their checksums",
  details:
    "Checksums the replicas of GROUP, or of every shard and application group, at the same log " +
    "index. This scans all data. Exits with 3 if replicas differ, are damaged or do not respond.",
  async run({ server, screen, json, positionals: [name] }) {
    const groups = await compare(server, name, new ProgressBar(screen, json));
    const verified = groups.every(({ result }) => result === "equal");
    if (json) screen.json({ verified, groups });
    else {
      screen.table(COLUMNS, groups, "no shards or application groups");
      const bad = groups.filter(({ result }) => result !== "equal").length;
      if (bad > 0)
        screen.line(
          screen.paint(`${bad} of ${pluralize(groups.length, "group")} not equal`, "red"),
        );
    }
    return verified ? EXIT.good : EXIT.degraded;
  },
};
