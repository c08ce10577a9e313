/** `raft-kv top` */
import { setTimeout as sleep } from "node:timers/promises";
import type { HotShard, TopView } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { compact, count } from "../format.ts";
import type { Column, Line, Screen } from "../screen.ts";
import { readCount } from "../words.ts";

const REFRESH_MS = 1000;

/** How full a shard is, as a bar. */
function bar(filled: number): string {
  const cells = 10;
  const full = Math.min(cells, Math.round(filled * cells));
  return `${"█".repeat(full)}${"·".repeat(cells - full)}`;
}

const COLUMNS: readonly Column<HotShard>[] = [
  { title: "SHARD", value: ({ shard }) => shard },
  { title: "LOAD", right: true, value: ({ load }) => compact(load) },
  { title: "KEYS", right: true, value: ({ keys }) => count(keys) },
  { title: "SIZE", right: true, value: ({ size }) => compact(size) },
  {
    title: "FILLED",
    value: ({ filled }) => `${bar(filled)} ${String(Math.round(filled * 100)).padStart(3)} %`,
    colour: ({ filled }) => (filled > 1 ? "red" : filled > 0.8 ? "yellow" : undefined),
  },
  { title: "LEADER", value: ({ leader }) => leader ?? "-" },
];

export const top: CliCommand = {
  name: "top",
  parameters: "",
  summary: "show the busiest shards, live",
  details:
    "On a terminal, refreshes every second until Ctrl-C. Otherwise, or with --once or --json, " +
    "prints once. FILLED is a shard's usage relative to its split threshold.",
  options: {
    limit: { type: "string", help: "N: number of shards (default 20)" },
    once: { type: "boolean", help: "print the table once" },
  },
  async run({ server, screen, json, options }) {
    const limit = readCount("limit", options.limit) ?? 20;
    const fetchView = () => server.read<TopView>("top", { limit });
    const isLive = screen.isTerminal && !json && options.once !== true;
    if (isLive) return live(screen, fetchView);
    const view = await fetchView();
    if (json) screen.json(view);
    else for (const line of linesOf(screen, view)) screen.line(...line);
    return EXIT.good;
  },
};

function linesOf(screen: Screen, { shards, intervalMs }: TopView): Line[] {
  if (shards.length === 0) return [[screen.paint("no shards", "dim")]];
  const note = `load per ${intervalMs} ms, in the units of the keyspaces' own code`;
  return [...screen.lines(COLUMNS, shards), [screen.paint(note, "dim")]];
}

async function live(screen: Screen, fetchView: () => Promise<TopView>): Promise<typeof EXIT.good> {
  const ended = new AbortController();
  process.once("SIGINT", () => ended.abort());
  let drawn = 0;
  while (!ended.signal.aborted) {
    const lines = linesOf(screen, await fetchView()).slice(0, (process.stdout.rows || 24) - 2);
    screen.redraw(lines, drawn);
    drawn = lines.length;
    await sleep(REFRESH_MS, undefined, { signal: ended.signal }).catch(() => undefined);
  }
  return EXIT.good;
}
