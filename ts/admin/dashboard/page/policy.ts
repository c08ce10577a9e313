/** The part of a keyspace's page that explains its shards. */
import type { KeyspaceSummary, View } from "../types.ts";
import { byId, createElement, KeyedList, makeScrollable, setText } from "./dom.ts";
import { moment, policyText, withHosts } from "./format.ts";

type Decision = NonNullable<KeyspaceSummary["decisions"]>[number];

/** Shows when shards split, why busy ones do not, and the automatic policy's latest changes. */
export class Policy {
  private readonly decisions = new KeyedList<Decision, ReturnType<typeof decisionPart>>(
    byId("decisions"),
    decisionPart,
  );

  constructor() {
    makeScrollable(byId("decisions-box"), "Latest changes of the automatic policy");
  }

  update({ name, policy, decisions = [] }: KeyspaceSummary, view: View): void {
    const busy = (view.busyShards ?? []).filter(({ keyspace }) => keyspace === name);
    const reasons = busy.map(({ shard, reason }) => `${shard} stays as it is: ${reason}.`);
    setText(byId("busy-shards"), withHosts(reasons.join(" "), view));
    const rule = policyText(policy, view.loadInterval);
    setText(byId("policy"), decisions.length === 0 ? rule : `${rule} Latest automatic changes:`);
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

function decisionPart() {
  const [time, text] = [createElement("time"), createElement("p")];
  return { element: createElement("li", {}, [time, text]), time, text };
}
