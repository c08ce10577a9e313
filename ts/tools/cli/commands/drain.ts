/** `raft-kv drain NODE` */
import { setTimeout as sleep } from "node:timers/promises";
import type { DrainView } from "../../../admin/types.ts";
import { type CliCommand, EXIT } from "../command.ts";
import { pluralize } from "../format.ts";
import { ProgressBar } from "../progress.ts";

const POLL_MS = 200;
/** The interval between progress messages when there is no progress bar. */
const REPORT_MS = 5_000;

function describeProgress({ left, waitsFor, waitsForCode }: DrainView): string {
  const groups = `${pluralize(left, "group")} left`;
  if (waitsForCode.length > 0) {
    return `${groups}; no other node has the code of ${waitsForCode.join(", ")}. Start a node that has it`;
  }
  if (waitsFor.length === 0) return groups;
  const names = waitsFor.join(", ");
  return `${groups}; unreachable: ${names}. Start those nodes, or wait until they are replaced`;
}

export const drain: CliCommand = {
  name: "drain",
  parameters: "NODE",
  summary: "move replicas and leaders off a node",
  details:
    "The node keeps serving its callers and can be stopped once it is drained. Restarting it, " +
    "or --undo, lets it hold replicas again.",
  options: { undo: { type: "boolean", help: "let the node hold replicas again" } },
  async run({ server, screen, errors, json, positionals: [node], options, confirm }) {
    const undo = options.undo === true;
    await confirm(undo ? `Let ${node} hold replicas again?` : `Move everything off ${node}?`);
    let view = await server.call<DrainView>("drain", { node, undo, wait: false });
    const { left: total } = view;
    const bar = new ProgressBar(screen, json);
    let reportedAt = performance.now();
    const show = () => {
      const most = Math.max(total, view.left, 1);
      bar.update((most - view.left) / most, describeProgress(view));
      if (bar.shown || performance.now() - reportedAt < REPORT_MS) return;
      reportedAt = performance.now();
      errors.line(describeProgress(view));
    };
    while (!view.done) {
      show();
      await sleep(POLL_MS);
      // Without `follow`, a repeated drain would revert a concurrent undo.
      view = await server.call<DrainView>("drain", { node: view.node, wait: false, follow: true });
      if (view.done) show();
    }
    if (json) screen.json(view);
    else if (undo) screen.line(`${view.node} may hold replicas again`);
    else screen.line(`${view.node} is drained: it may be stopped`);
    return EXIT.good;
  },
};
