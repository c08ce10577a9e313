/** The part of a keyspace's page that explains its shards. */
import { shardsText, snapshotText, transferText } from "../../format.ts";
import type { KeyspaceSummary, View } from "../types.ts";
import { byId, createElement, KeyedList, makeScrollable, setText } from "./dom.ts";
import { moment, policyText, withHosts } from "./format.ts";

type Decision = NonNullable<KeyspaceSummary["decisions"]>[number];

/** Leader changes that are listed beside the automatic policy's decisions. */
const MOVES_SHOWN = 6;

/** Shows when shards split, why busy ones do not, and why shards and leaders have changed. */
export class Policy {
  private readonly decisions = new KeyedList<Decision, ReturnType<typeof decisionPart>>(
    byId("decisions"),
    decisionPart,
  );

  constructor() {
    makeScrollable(byId("decisions-box"), "Latest changes of shards and leaders");
  }

  update({ name, policy, shards, decisions: decided = [] }: KeyspaceSummary, view: View): void {
    const shared = new Set(shards.flatMap(({ sharedGroup }) => sharedGroup ?? []));
    const moves = view.happenings
      .filter(({ keyspace, sharedGroup = "" }) => keyspace === name || shared.has(sharedGroup))
      .slice(-MOVES_SHOWN);
    const decisions = [...decided, ...moves].sort((a, b) => a.at - b.at);
    const busy = view.busyShards.filter(({ keyspace }) => keyspace === name);
    const reasons = busy.map(({ shard, reason }) => `${shard} stays as it is: ${reason}.`);
    const work = [
      ...view.transfers.filter(({ keyspace }) => keyspace === name).map(transferText),
      ...view.snapshots
        .filter(({ group }) => isShardOf(name, group) || shared.has(group))
        .map(snapshotText),
    ];
    if (work.length > 0) reasons.unshift(`In progress: ${work.join("; ")}.`);
    setText(byId("busy-shards"), withHosts(reasons.join(" "), view));
    const rule = [policyText(policy, view.loadInterval), ...sharingOf(name, shared, view)].join(
      " ",
    );
    setText(byId("policy"), decisions.length === 0 ? rule : `${rule} Latest changes:`);
    byId("decisions-box").hidden = decisions.length === 0;
    this.decisions.update(
      decisions.toReversed(),
      ({ at, text }) => `${at} ${text}`,
      (part, { at, text }) => {
        setText(part.time, moment(at, view.at));
        setText(part.text, withHosts(text, view));
      },
    );
  }
}

/** One sentence for each of these groups that also has shards of other keyspaces. */
function sharingOf(keyspace: string, shared: ReadonlySet<string>, { groups }: View): string[] {
  return groups.flatMap(({ name, shards = [] }) => {
    const others = shared.has(name) ? shards.filter((it) => !isShardOf(keyspace, it)) : [];
    return others.length === 0 ? [] : `It shares the group ${name} with ${shardsText(others)}.`;
  });
}

/** A shard's name is that of its keyspace, an underscore and its first hash. */
function isShardOf(keyspace: string, group: string): boolean {
  return group.slice(0, group.lastIndexOf("_")) === keyspace;
}

function decisionPart() {
  const [time, text] = [createElement("time"), createElement("p")];
  return { element: createElement("li", {}, [time, text]), time, text };
}
