/** `raft-kv shards KEYSPACE` */
import type { ShardInformation } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { compact, count, rangeBar, shortName, storedBytes } from "../format.ts";
import type { Column } from "../screen.ts";
import { SHARED_GROUP } from "./groups.ts";

const BAND_WIDTH = 16;

const COLUMNS: readonly Column<ShardInformation>[] = [
  {
    title: "HASH RANGE",
    value: ({ start, end }) => rangeBar(start, end, BAND_WIDTH),
    colour: () => "cyan",
    noTruncate: true,
  },
  { title: "SHARD", value: ({ name }) => name },
  { title: "KEYS", right: true, value: ({ keys }) => count(keys) },
  { title: "SIZE", right: true, value: ({ size }) => compact(size) },
  { title: "LOAD", right: true, value: ({ load }) => compact(load) },
  { title: "LEADER", value: ({ leader }) => shortName(leader ?? "-") },
  {
    title: "STATE",
    value: ({ state }) => (state === "unknown" ? "" : state),
    colour: ({ state }) => (state === "serving" ? "green" : "yellow"),
  },
];

const STORED: Column<ShardInformation> = {
  title: "STORED",
  right: true,
  value: ({ stored }) => (stored === undefined ? "-" : storedBytes(stored)),
};

export const shards: CliCommand = {
  name: "shards",
  parameters: "KEYSPACE",
  summary: "list shards: range, keys, size, load, leader",
  details:
    "Size and load are in the units of the keyspace's own code. With the automatic policy, " +
    "STORED shows a shard's bytes and the limit at which it splits, and SHARED the number of " +
    "the Raft group that it shares with others.",
  async run({ server, screen, json, positionals: [keyspace] }) {
    const views = await server.read<ShardInformation[]>("shards", { keyspace });
    const columns = [...COLUMNS];
    if (views.some(({ stored }) => stored)) columns.push(STORED);
    if (views.some(({ sharedGroup }) => sharedGroup)) columns.push(SHARED_GROUP);
    if (json) screen.json(views);
    else screen.table(columns, views, "no shards yet");
    return EXIT.good;
  },
};
