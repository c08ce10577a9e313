/** The card about continuous restore points. */
import { restorePointsText, spanText } from "../../format.ts";
import type { RestorePointsView } from "../../types.ts";
import type { View } from "../types.ts";
import { byId, setClass, setText } from "./dom.ts";
import { bytes, moment, pluralize, withHosts } from "./format.ts";

/** Shows the age of the last point, its destination and the last failure. */
export class RestorePoints {
  update(view: View): void {
    const points = view.restorePoints;
    byId("restore-points").hidden = points === undefined;
    if (points === undefined) return;
    const isKnown = view.isStale !== true;
    const isBad = isKnown && (points.state === "failing" || points.state === "overdue");
    const { to, everyMs, keepMs, last, lastFailure } = points;
    const schedule =
      everyMs && keepMs ? `every ${spanText(everyMs)}, kept ${spanText(keepMs)}` : "";
    setText(byId("points-schedule"), schedule);
    setText(byId("points-state"), isKnown ? restorePointsText(points) : "unknown");
    setClass(byId("points-state"), isBad ? "problem" : "");
    setText(byId("points-to"), to ?? "unknown");
    setText(byId("points-last"), isKnown ? lastText(last, view) : "unknown");
    setText(byId("points-failure"), isKnown ? failureText(lastFailure, view) : "unknown");
  }
}

function lastText(last: RestorePointsView["last"], view: View): string {
  if (last === null) return "none";
  const time = moment(Date.parse(last.time), view.sample.at);
  const size = `${pluralize(last.keys, "key")}, ${bytes(last.uploadedBytes)} uploaded`;
  return `${time} by ${withHosts(last.node, view)}: ${size}`;
}

function failureText(failure: RestorePointsView["lastFailure"], view: View): string {
  if (failure === null) return "none";
  const time = moment(Date.parse(failure.at), view.sample.at);
  return `${time} on ${withHosts(failure.node, view)}: ${failure.message}`;
}
