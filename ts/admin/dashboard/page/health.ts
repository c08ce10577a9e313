/** Describes the cluster's health. */
import { groupText } from "../../format.ts";
import type { View } from "../types.ts";
import { pluralize } from "./format.ts";

/** One message per problem. */
export function problemsOf({ nodes, groups, reasons, problems: polled }: View): string[] {
  const lost = groups.filter(({ state }) => state === "no leader");
  // The serving node notices a failure before its poll of the others reports it.
  const isListed = (node: string) => polled.some((problem) => problem.startsWith(`node ${node} `));
  const gone = nodes.filter(({ name, health }) => health === "unreachable" && !isListed(name));
  const problems = new Set([
    ...gone.map(({ name }) => `node ${name} is unreachable`),
    ...polled,
    ...lost.map((group) => `group ${groupText(group)} has no leader`),
  ]);
  return [
    ...[...problems].map((problem) => `${problem.charAt(0).toUpperCase()}${problem.slice(1)}.`),
    ...reasons
      .filter((reason) => lost.length === 0 || !/ha(?:s|ve) no leader/.test(reason))
      .map((reason) => `This node: ${reason}.`),
  ];
}

/** One message per warning. Warnings do not affect health. */
export function warningsOf({ warnings }: View): string[] {
  return warnings.map((warning) => `Warning: ${warning}.`);
}

/** The state of the cluster in a few words. */
export function healthOf(view: View): { readonly text: string; readonly level: string } {
  if (view.isStale) return { text: "health unknown", level: "" };
  const problems = problemsOf(view);
  if (problems.length > 0) return { text: pluralize(problems.length, "problem"), level: "bad" };
  const moving = view.groups.filter(({ state }) => state !== "ok").length;
  const warnings = new Set(view.warnings).size;
  const parts = ["healthy"];
  if (warnings > 0) parts.push(pluralize(warnings, "warning"));
  if (moving > 0) parts.push(`${pluralize(moving, "group")} moving`);
  return { text: parts.join(", "), level: warnings > 0 ? "warn" : "good" };
}
