/** The page header. */
import type { View } from "../types.ts";
import type { Announcer } from "./announcer.ts";
import { byId, setClass, setText } from "./dom.ts";
import { clock, per, pluralize, shortName, withHosts } from "./format.ts";
import { healthOf } from "./health.ts";
import type { ConnectionState } from "./stream.ts";
import { fillState } from "./table.ts";

/** Shows the cluster's name and health, and the connection state. */
export class Header {
  private readonly announcer: Announcer;
  private healthText = "";
  private condition: ConnectionState["name"] = "connecting";
  private view: View | undefined;

  constructor(announcer: Announcer) {
    this.announcer = announcer;
    // The overview, with the problems at its top, appears only after the navigation.
    byId("health").addEventListener("click", () => scrollTo({ top: 0 }));
  }

  update(view: View): void {
    this.view = view;
    setText(byId("cluster"), view.cluster);
    const { text, level } = healthOf(view);
    const chip = byId("health");
    chip.hidden = false;
    fillState(chip, text, level);
    if (this.healthText !== "" && this.healthText !== text) {
      this.announcer.announce("health", `The cluster: ${text}`);
    }
    this.healthText = text;
    const load = `Load is measured ${per(view.loadInterval)}.`;
    const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
    const served = `Served by ${withHosts(shortName(view.node), view)}, raft-kv ${view.version}.`;
    setText(byId("footer"), `${served} ${coverageOf(view)} ${load} Times are in ${zone}.`);
  }

  /** Shows the connection state. */
  show(condition: ConnectionState): void {
    const element = byId("connection");
    const { name } = condition;
    setClass(element, name === "lost" ? "connection away" : "connection");
    const { view } = this;
    const since = view === undefined ? "" : `, as of ${clock(view.at)}`;
    const server = view === undefined ? location.host : withHosts(shortName(view.node), view);
    if (name === "live") fillState(element, "Live", "good");
    if (name === "connecting") fillState(element, "Connecting", "");
    if (name === "lost") {
      fillState(element, `Not live${since}: ${condition.reason(server)}. Retrying`, "warn");
    }
    if (name === "refused") fillState(element, "Locked", "");
    if (name !== this.condition && this.condition !== "connecting") {
      if (name === "lost") this.announcer.announce("stream", "The connection to the node is lost");
      if (name === "live") this.announcer.announce("stream", "The page is live again");
    }
    this.condition = name;
  }
}

/** Unreachable members report no calls. */
function coverageOf({ sample, nodes }: View): string {
  const { members, isPartial } = sample.rates;
  const isComplete = isPartial || members >= nodes.length;
  const covered = isComplete ? "all members" : `${members} of ${pluralize(nodes.length, "member")}`;
  return `Rates and latencies cover ${covered} and their clients.`;
}
