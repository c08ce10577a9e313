/** Switches between the pages. */
import { escapeControls } from "../../../base/escape.ts";
import type { View } from "../types.ts";
import { byId, markCurrent, setText } from "./dom.ts";
import { count } from "./format.ts";
import type { PageRoute } from "./route.ts";

const TITLES = {
  overview: "",
  groups: "Groups",
  clients: "Clients",
  schedules: "Schedules",
} as const;

/** Shows the route's page, and updates the header's links and the document's title. */
export function showPage(route: PageRoute, view: View): void {
  const { cluster, clients, schedules, isStale } = view;
  document.body.dataset.page = route.page;
  for (const page of ["overview", "keyspace", "groups", "clients", "schedules"] as const) {
    byId(`${page}-page`).hidden = page !== route.page;
    if (page !== "keyspace") markCurrent(byId(`${page}-link`), page === route.page);
  }
  byId("clients-link").hidden = !clients?.total && route.page !== "clients";
  setText(byId("clients-badge"), isStale ? "" : count(clients?.total ?? 0));
  byId("schedules-link").hidden = schedules === undefined && route.page !== "schedules";
  const unhealthy = schedules?.inTrouble ?? 0;
  const badge = byId("schedules-badge");
  badge.hidden = unhealthy === 0 || isStale === true;
  setText(badge, `${count(unhealthy)} unhealthy`);
  const name = route.page === "keyspace" ? route.keyspace : TITLES[route.page];
  const title = escapeControls([name, cluster, "raft-kv"].filter(Boolean).join(" – "));
  if (document.title !== title) document.title = title;
}
