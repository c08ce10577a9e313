/** The page's addresses. They are in the URL fragment, so no server needs to know them. Pure. */
import { JOB_STATES, type JobState } from "../../queues/types.ts";

/** A tab of a keyspace's page. */
export type Tab = "shards" | "keys" | "indexes" | "queue";

/** The selection in a list of keys or jobs. */
export interface Place {
  /** The key browser's filter. */
  readonly prefix: string;
  /** The declared index by which keys are listed, or empty for none. */
  readonly index: string;
  /** The state of the listed jobs. */
  readonly state: JobState;
  /** The cursors of the pages from the second to the current one. A cursor only leads forward. */
  readonly cursors: readonly string[];
}

/** A keyspace's page. */
export interface KeyspaceRoute extends Place {
  readonly page: "keyspace";
  readonly keyspace: string;
  readonly tab: Tab;
}

/** A page of the dashboard. */
export type PageRoute =
  { readonly page: "overview" | "groups" | "clients" | "schedules" } | KeyspaceRoute;

/** Parses a fragment such as `#/keyspaces/users/keys?prefix=a`. Unknown ones give the overview. */
export function parseRoute(fragment: string): PageRoute {
  const [, path = "", query = ""] = /^#\/([^?]*)\??(.*)$/s.exec(fragment) ?? [];
  const [page, keyspace = "", tab] = path.split("/");
  if (page === "groups" || page === "clients" || page === "schedules") return { page };
  if (page !== "keyspaces" || keyspace === "") return { page: "overview" };
  const parameters = new URLSearchParams(query);
  return {
    page: "keyspace",
    keyspace,
    tab: tab === "keys" || tab === "indexes" || tab === "queue" ? tab : "shards",
    prefix: parameters.get("prefix") ?? "",
    index: parameters.get("index") ?? "",
    state: JOB_STATES.find((state) => state === parameters.get("state")) ?? "dead",
    cursors: parameters.getAll("cursor"),
  };
}

/** The fragment of a keyspace's page. Keyspace names have no characters that need escaping. */
export function keyspaceLink(
  keyspace: string,
  tab: Tab = "shards",
  { prefix = "", index = "", state = "dead", cursors = [] }: Partial<Place> = {},
): string {
  const parameters = new URLSearchParams();
  if (index !== "") parameters.set("index", index);
  if (prefix !== "") parameters.set("prefix", prefix);
  if (state !== "dead") parameters.set("state", state);
  for (const cursor of cursors) parameters.append("cursor", cursor);
  const query = parameters.size === 0 ? "" : `?${parameters}`;
  return `#/keyspaces/${keyspace}${tab === "shards" ? "" : `/${tab}`}${query}`;
}

/** The fragment of a route, with changes. */
export function linkOf(route: KeyspaceRoute, changes: Partial<Place> = {}): string {
  return keyspaceLink(route.keyspace, route.tab, { ...route, ...changes });
}
