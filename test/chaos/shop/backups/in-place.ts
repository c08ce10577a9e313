/** The faults in which an operator restores the running shop. */
import { randomUUID } from "node:crypto";
import { pick } from "../../../integration/node/support/random.ts";
import { sleep } from "../../../integration/node/support/waiting.ts";
import type { ChaosCluster, Fault } from "../../nemesis.ts";
import type { ChaosNode } from "../../support/chaos-node.ts";
import { Journal } from "../journal.ts";
import { KEYSPACES } from "../shop.ts";
import type { Archive, CheckedCopy } from "./archive.ts";
import type { Timeline } from "./timeline.ts";

/** Long enough for every process to try to write to half-restored data, and to audit it. */
const INTERRUPTED_MS = 4_000;

/** What these faults need from the supervisor. */
interface Supervisor {
  start(node: ChaosNode): Promise<void>;
  check(after: string): Promise<void>;
}

/** Runs a restore with these arguments to its end. */
type Restore = (location: string, options: object) => Promise<unknown>;

/** Only a node that runs the models can check their unique indexes, and so restore them. */
function withModels({ nodes }: ChaosCluster): ChaosNode[] {
  return nodes.filter(({ zone }) => zone !== "callers");
}

export function restoreFaults(shop: Supervisor, archive: Archive, timeline: Timeline): Fault[] {
  /** Returns the whole shop to a backup or a point, while its actions continue. */
  const rewind = async (cluster: ChaosCluster, restore: Restore): Promise<string> => {
    const startAll = () =>
      Promise.all(cluster.nodes.filter((it) => it.isRunning).map((it) => shop.start(it)));
    const point = cluster.random() < 0.5 ? archive.newestWhole("point") : undefined;
    if (!point && !archive.newestWhole("backup")) await archive.take("backup", cluster.nodes[0]!);
    await shop.check("the writes that a restore is about to undo");
    const copy = point ?? (archive.newestWhole("backup") as CheckedCopy);
    // The callers that are replaced here never repeat these IDs.
    const acknowledged = Journal.read(timeline.folder).ever("acknowledged");
    timeline.beginRestore();
    await startAll();
    archive.copyDuring([]);
    await restore(copy.location, { time: copy.time, keyspaces: KEYSPACES, exact: true });
    timeline.endRestore(copy.span);
    const later = new Set(acknowledged.map(({ id }) => id)).difference(new Set(copy.saved));
    const journal = Journal.create(timeline.folder, `operator.${randomUUID()}`);
    journal.record("restored", { saved: copy.saved, later: [...later] });
    await startAll();
    return `undid ${later.size} writes with a ${copy.kind}`;
  };

  const restore: Fault = {
    name: "restore",
    isExclusive: true,
    begin: async (cluster) => {
      const node = pick(cluster.random, withModels(cluster));
      const wrong = await node.call<string[]>("restoreWithEachFlag", archive.newLocation("backup"));
      if (wrong.length > 0) throw new Error(wrong.join("\n"));
      const undid = await rewind(cluster, (...args) => node.call("restore", ...args));
      return {
        what: `node ${node.index} restored with each flag, and ${undid}`,
        end: async () => {},
      };
    },
  };

  const interrupted: Fault = {
    name: "interrupted restore",
    isExclusive: true,
    begin: async (cluster) => {
      const victim = pick(cluster.random, withModels(cluster));
      const other = withModels(cluster).find((it) => it !== victim)!;
      const keyspace = pick(cluster.random, ["accounts", "orders", "payments"]);
      const undid = await rewind(cluster, async (...args) => {
        await victim.call("restoreUntil", keyspace, ...args);
        await victim.kill();
        await sleep(INTERRUPTED_MS);
        await other.call("restore", ...args);
      });
      const what = `killed node ${victim.index} while it restored ${keyspace}, and then ${undid}`;
      return { what, end: () => cluster.restart(victim) };
    },
  };

  return [restore, interrupted];
}
