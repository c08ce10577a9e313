/** A small change of a Map of 100 KiB beside the same change of a small one. */
import { onOneShard } from "../one-shard.ts";
import { changeEntry, LARGE_MAP, maps, SMALL_MAP, TEXT_BYTES } from "../one-value.ts";
import { type Case, runCase, type Workload } from "../suite.ts";

export const structured: Workload = {
  name: "structured",
  title: "a small change of a large structured value (compared with a small value)",
  run: (context) =>
    onOneShard(context, maps, async (keyspace) => {
      await keyspace.command("small", { fill: SMALL_MAP });
      await keyspace.command("large", { fill: LARGE_MAP });
      const runner = (key: string, name: string) => ({
        name,
        role: "raft-kv" as const,
        operation: (turn: number) => changeEntry(keyspace, key, turn),
      });
      const runners = [runner("large", "Map of 100 KiB"), runner("small", "Map of 1 KiB")];
      const cases: Case[] = [];
      for (const clients of context.extent.clients) {
        const what = { what: "change of one entry", clients, bytes: TEXT_BYTES };
        cases.push(await runCase(context, what, runners));
      }
      return { cases, measures: [] };
    }),
};
