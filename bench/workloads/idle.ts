/** What a member costs while nothing calls it. */
import { setTimeout as sleep } from "node:timers/promises";
import { table } from "../headline/markdown.ts";
import { withMembers } from "../member-process.ts";
import { medianText } from "../output/markdown.ts";
import type { Workload } from "../suite.ts";

/** Time for groups to quiesce and event-loop sampling to slow down. */
const IDLE_AFTER_MS = 30_000;
const WATCH_MS = 15_000;

export const idle: Workload = {
  name: "idle",
  title: "Three idle members with an empty store",
  run: ({ directory, extent }) =>
    withMembers(directory, async (members) => {
      const scale = extent.name === "tiny" ? 0.01 : 1;
      await sleep(scale * IDLE_AFTER_MS);
      const cpu = members.map(async (member) => {
        const [before, start] = [await member.call("cpuMicroseconds", null), performance.now()];
        await sleep(scale * WATCH_MS);
        const usedMs = ((await member.call("cpuMicroseconds", null)) - before) / 1000;
        return (100 * usedMs) / (performance.now() - start);
      });
      const percents = await Promise.all(cpu);
      const used = await Promise.all(members.map((member) => member.call("memory", null)));
      const resident = used.map((it) => it.resident / 2 ** 20);
      return table(
        ["Per idle process", "Median (range)"],
        [
          ["CPU", medianText(percents, "% of a core")],
          ["Resident memory, including Node.js", medianText(resident, "MiB")],
        ],
      );
    }),
};
