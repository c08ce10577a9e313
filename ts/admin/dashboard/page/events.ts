/** The events panel. */
import type { ClusterEvent, View } from "../types.ts";
import { byId, createElement, KeyedList, makeScrollable, setClass, setText } from "./dom.ts";
import { clock, withHosts, withLocalTimes } from "./format.ts";

/** The label and severity of each event kind. */
const KINDS: Readonly<Record<string, readonly [name: string, level: string]>> = {
  split: ["Split", ""],
  merge: ["Merge", ""],
  policy: ["Policy", ""],
  leaderChange: ["Leader", ""],
  nodeUnreachable: ["Unreachable", "bad"],
  nodeReachable: ["Reachable", ""],
  quorumLost: ["No quorum", "bad"],
  quorumRegained: ["Quorum", ""],
  nodePurged: ["Lost node", "bad"],
  replicaDivergence: ["Divergence", "bad"],
  warning: ["Warning", "warn"],
};

interface EventPart {
  readonly element: HTMLElement;
  readonly time: HTMLTimeElement;
  readonly kind: HTMLElement;
  readonly text: HTMLElement;
}

/** Lists recent events, newest first. */
export class Events {
  private readonly parts = new KeyedList<ClusterEvent, EventPart>(byId("events"), () =>
    eventPart(),
  );
  private readonly none = byId("no-events");

  constructor() {
    makeScrollable(byId("events-box"), "Events");
  }

  update({ happenings, nodes, at: now }: View): void {
    this.none.hidden = happenings.length > 0;
    setText(
      byId("events-count"),
      happenings.length === 0 ? "" : `${happenings.length}, newest first`,
    );
    this.parts.update(
      [...happenings].reverse(),
      ({ number, at }) => `${at} ${number}`,
      ({ time, kind, text }, event) => {
        const [name, level] = KINDS[event.kind] ?? [event.kind, ""];
        setText(time, clock(event.at));
        time.dateTime = new Date(event.at).toISOString();
        setText(kind, name);
        setClass(kind, `kind ${level}`);
        setText(text, withLocalTimes(withHosts(event.text, { nodes }), now));
      },
    );
  }
}

function eventPart(): EventPart {
  const time = createElement("time");
  const kind = createElement("span", { class: "kind" });
  const text = createElement("span");
  return {
    element: createElement("li", {}, [time, createElement("p", {}, [kind, " ", text])]),
    time,
    kind,
    text,
  };
}
