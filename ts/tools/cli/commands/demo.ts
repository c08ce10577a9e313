/** `raft-kv demo`: the README example with a live view of its shards. */

import { setTimeout as sleep } from "node:timers/promises";
import { type CliCommand, EXIT } from "../command.ts";
import { count, rangeBar } from "../format.ts";
import type { Line, Screen } from "../screen.ts";
import { waitForShutdown } from "../signals.ts";

type RaftKv = typeof import("raft-kv");
type Command = { set: unknown } | "unset";

const KEYS = 200;
const BAND_WIDTH = 48;
const POLL_MS = 100;
const WAIT_MS_MAX = 30_000;
/** The delay between repetitions. */
const BREAK_MS = 5_000;

export const demo: CliCommand = {
  name: "demo",
  parameters: "",
  summary: "the README example: shards split and merge",
  details: "Runs an in-memory node in this process. Needs no server.",
  options: {
    dashboard: { type: "boolean", help: "also serve the dashboard, and repeat until Ctrl-C" },
  },
  async run({ screen, options }) {
    // Imported lazily, so that other commands do not load the native engine.
    const library = await import("raft-kv");
    const { RaftFleet } = library;
    await RaftFleet.activate("some_zone", { dataDir: ":memory:" });
    try {
      const chart = new ShardChart(screen);
      if (options.dashboard !== true) await play(library, chart);
      else {
        const { url, close } = await RaftFleet.dashboard({ port: 0, data: true });
        screen.line(url);
        await Promise.race([waitForShutdown(), playForever(library, chart)]).finally(close);
      }
    } finally {
      await RaftFleet.deactivate();
    }
    return EXIT.good;
  },
};

async function playForever(library: RaftKv, chart: ShardChart): Promise<never> {
  for (;;) {
    await play(library, chart);
    await sleep(BREAK_MS);
  }
}

async function play({ RaftKV, SplitMergePolicy }: RaftKv, chart: ShardChart): Promise<void> {
  await RaftKV.init();
  const policy = new SplitMergePolicy({ maxShards: 16, maxKeysPerShard: 100 });
  const kv = await RaftKV.openKeyspace<unknown, string, Command, "ok", "get", unknown>(
    "kv",
    {
      command: (_previous, _size, _key, arg) =>
        arg === "unset" ? ["ok", 5, undefined, 0] : ["ok", 5, arg.set, 0],
      query: (value) => [value, 1],
    },
    null,
    policy,
  );
  const getShards = () => kv.shards();
  chart.heading("a keyspace whose shards hold at most 100 keys each:");
  for (let at = 0; at < KEYS; at++) {
    await kv.command(`key-${at}`, { set: at });
    if (at % 10 === 0) await chart.draw(await getShards());
    await sleep(10);
  }
  await waitForShards(3, chart, getShards);
  chart.heading(`${KEYS} keys were set. Now they are removed:`);
  for (let at = 0; at < KEYS; at++) {
    await kv.command(`key-${at}`, "unset");
    if (at % 10 === 0) await chart.draw(await getShards());
    await sleep(5);
  }
  await waitForShards(1, chart, getShards);
  chart.heading("one shard again. The same few lines are in README.md.");
}

type Shards = Awaited<ReturnType<RaftKv["RaftKV"]["shards"]>>;

async function waitForShards(wanted: number, chart: ShardChart, getShards: () => Promise<Shards>) {
  const end = performance.now() + WAIT_MS_MAX;
  for (;;) {
    const shards = await getShards();
    await chart.draw(shards);
    if (shards.length === wanted && shards.every(({ state }) => state === "serving")) return;
    if (performance.now() > end) throw new Error(`timed out waiting for ${wanted} shards`);
    await sleep(POLL_MS);
  }
}

/** Draws the shards' hash ranges: in place on a terminal, otherwise whenever the shards change. */
class ShardChart {
  private readonly screen: Screen;
  private drawn = 0;
  private names = "";

  constructor(screen: Screen) {
    this.screen = screen;
  }

  /** Starts a new chart with a heading. */
  heading(text: string): void {
    this.drawn = 0;
    this.names = "";
    this.screen.line();
    this.screen.line(this.screen.paint(text, "bold"));
  }

  async draw(shards: Shards): Promise<void> {
    const names = shards.map(({ name }) => name).join();
    if (!this.screen.isTerminal && names === this.names) return;
    this.names = names;
    const lines = shards.map((shard) => this.lineOf(shard));
    this.screen.redraw(lines, this.screen.isTerminal ? this.drawn : 0);
    this.drawn = lines.length;
  }

  private lineOf({ name, start, end, keys, state }: Shards[number]): Line {
    const range = this.screen.paint(rangeBar(start, end, BAND_WIDTH), "cyan");
    const doing = this.screen.paint(state === "serving" ? "" : state, "yellow");
    return [range, `  ${name.padEnd(12)} ${count(keys).padStart(4)} `, doing];
  }
}
