/** The page's entry point: connects the panels to the event stream and the URL. */
import type { View } from "../types.ts";
import { Announcer } from "./announcer.ts";
import { Clients } from "./clients.ts";
import { DataClient } from "./data-client.ts";
import { closeDetail } from "./detail.ts";
import { byId, setText } from "./dom.ts";
import { Events } from "./events.ts";
import { pluralize } from "./format.ts";
import { Groups } from "./groups.ts";
import { Header } from "./header.ts";
import { KeyspacePage } from "./keyspace-page.ts";
import { Keyspaces } from "./keyspaces.ts";
import { Model } from "./model.ts";
import { showPage } from "./navigation.ts";
import { Nodes } from "./nodes.ts";
import { Problems } from "./problems.ts";
import { Queues } from "./queues.ts";
import { RestorePoints } from "./restore-points.ts";
import { parseRoute } from "./route.ts";
import { Schedules } from "./schedules.ts";
import { staleView } from "./stale.ts";
import { type ConnectionState, Stream } from "./stream.ts";
import { Summary } from "./summary.ts";
import { themeSwitch } from "./theme.ts";
import { storedToken, TokenForm, takeTokenFromUrl } from "./token.ts";

takeTokenFromUrl();
const model = new Model();
const announcer = new Announcer();
const header = new Header(announcer);
const content = byId("content");
const overview = [
  new Problems(),
  new Summary(),
  new Keyspaces(render),
  new Queues(),
  new Nodes(),
  new RestorePoints(),
  new Events(),
];
const keyspace = new KeyspacePage(model, new DataClient(), render);
const schedules = new Schedules();
const clients = new Clients();
const groups = new Groups(render);
const stream = new Stream(
  { onPast: (past) => model.setHistory(past), onView, onCondition },
  storedToken("page"),
);
const form = new TokenForm(useToken);

/** Drops what the previous token has read or was refused. The next view loads it again. */
function useToken(token: string | undefined): void {
  keyspace.leave();
  stream.start(token);
}

/** Updates only the visible page. */
function render(): void {
  const { view } = model;
  if (view === undefined) return;
  const route = parseRoute(location.hash);
  header.update(view);
  showPage(route, view);
  if (route.page === "keyspace") keyspace.update(route, view, model);
  else keyspace.leave();
  if (route.page === "overview") for (const panel of overview) panel.update(view, model);
  if (route.page === "schedules") schedules.update(view);
  if (route.page === "clients") clients.update(view);
  if (route.page === "groups") groups.update(view);
}

function onView(view: View): void {
  const before = new Map(model.view?.keyspaces.map(({ name, count }) => [name, count]));
  model.setView(view);
  content.hidden = false;
  render();
  for (const { name, count } of view.keyspaces) {
    if ((before.get(name) ?? count) === count) continue;
    announcer.announce(name, `${name} has ${pluralize(count, "shard")} now`);
  }
}

function onCondition(condition: ConnectionState): void {
  header.show(condition);
  content.classList.toggle("is-stale", condition.name !== "live");
  if (condition.name !== "live" && model.view !== undefined && !model.view.isStale) {
    model.setView(staleView(model.view));
    render();
  }
  byId("no-node").hidden = condition.name !== "lost" || !content.hidden;
  if (condition.name === "lost") setText(byId("no-node-reason"), condition.reason(location.host));
  if (condition.name === "refused") {
    content.hidden = true;
    form.show(condition.hadToken);
  }
  if (condition.name === "live" || condition.name === "lost") form.hide();
}

function onNavigation(): void {
  // Pasting a new link into an open tab changes only the fragment.
  if (takeTokenFromUrl()) useToken(storedToken("page"));
  closeDetail();
  const focused = document.activeElement;
  render();
  // The link that was followed may now be hidden.
  if (focused?.checkVisibility() === false) byId("main").focus();
}

addEventListener("hashchange", onNavigation);
// Following the link would replace the page's address.
byId("skip").addEventListener("click", (event) => {
  event.preventDefault();
  byId("main").focus();
});
themeSwitch(render);
// The range bar's labels depend on its width.
new ResizeObserver(render).observe(byId("charts"));
stream.start();
