/** Replaces group and node ids with names in the engine's messages. */
import type { LogFields } from "../../replica/host/engine-log.ts";

/** Resolves ids to names. */
export interface EngineNames {
  group(id: number): string;
  node(id: number): string;
}

/** Log fields that hold a node id or a list of them. 0 means no node. */
const NODE_FIELDS: ReadonlySet<string> = new Set([
  ...["node", "peer", "leader", "member", "to", "votesFor"],
  ...["members", "voters"],
]);

/** Replaces the ids in structured log fields. */
export function resolveNamesInFields(fields: LogFields, names: EngineNames): LogFields {
  const node = (id: number) => (id === 0 ? "none" : names.node(id));
  const value = (name: string, given: unknown): unknown => {
    if (name === "group" && typeof given === "number") return names.group(given);
    if (!NODE_FIELDS.has(name)) return given;
    if (typeof given === "number") return node(given);
    return [...String(given).matchAll(/\d+/g)].map(([digits]) => node(Number(digits)));
  };
  return Object.fromEntries(
    Object.entries(fields).map(([name, given]) => [name, value(name, given)]),
  );
}

/** Replaces the ids in an error message. */
export function resolveNamesInText(text: string, names: EngineNames): string {
  return text
    .replace(/\bnode (\d+)\b/g, (_, id) => names.node(Number(id)))
    .replace(/\bgroup (\d+)\b/g, (_, id) => `group ${names.group(Number(id))}`);
}
