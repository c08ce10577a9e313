/** The page of one keyspace. */
import type { KeyspaceSummary, View } from "../types.ts";
import { totalOf } from "./cells.ts";
import type { DataClient } from "./data-client.ts";
import { byId, markCurrent, setAttribute, setText } from "./dom.ts";
import { bytes, compact, kindName, per, pluralize } from "./format.ts";
import { Indexes } from "./indexes.ts";
import { KeyBrowser } from "./key-browser.ts";
import type { Model } from "./model.ts";
import { Policy } from "./policy.ts";
import { QueuePanel } from "./queue-panel.ts";
import { type KeyspaceRoute, keyspaceLink, type Tab } from "./route.ts";
import { ShardCharts } from "./shards.ts";
import { hasOneShard, SingleShard } from "./single-shard.ts";
import { isUnknown } from "./stale.ts";

const TABS: readonly Tab[] = ["queue", "shards", "keys", "indexes"];

/** Shows a keyspace's heading and the selected tab. */
export class KeyspacePage {
  private readonly keys: KeyBrowser;
  private readonly queue: QueuePanel;
  private readonly indexes = new Indexes();
  private readonly single = new SingleShard();
  private readonly policy = new Policy();
  private charts: ShardCharts | undefined;

  constructor(model: Model, client: DataClient, changed: () => void) {
    this.keys = new KeyBrowser(client);
    this.queue = new QueuePanel(client);
    byId("metric").addEventListener("change", ({ target }) => {
      if (!(target instanceof HTMLInputElement)) return;
      model.metric = target.value === "keys" ? "keys" : "load";
      changed();
    });
  }

  update(route: KeyspaceRoute, view: View, model: Model): void {
    const name = route.keyspace;
    const keyspace = view.keyspaces.find((one) => one.name === name);
    // A keyspace beyond the list's limit has no statistics, but its keys can be browsed.
    const mayExist = keyspace !== undefined || view.keyspaceCount > view.keyspaces.length;
    setText(byId("keyspace-title"), name);
    setText(byId("keyspace-meta"), keyspace === undefined ? "" : summaryOf(keyspace, view));
    byId("tabs").hidden = !mayExist;
    const queue = view.queues.find((one) => one.keyspace === name);
    byId("queue-tab").hidden = queue === undefined;
    const indexes = view.indexes.filter((one) => one.keyspace === name);
    byId("indexes-tab").hidden = indexes.length === 0;
    const isAvailable = {
      indexes: indexes.length > 0,
      shards: keyspace !== undefined,
      keys: mayExist,
      queue: queue !== undefined,
    };
    const shown = isAvailable[route.tab] ? route.tab : null;
    for (const tab of TABS) {
      const link = byId(`${tab}-tab`);
      setAttribute(link, "href", keyspaceLink(name, tab));
      markCurrent(link, tab === route.tab);
      byId(`${tab}-panel`).hidden = tab !== shown;
    }
    const missing = byId("keyspace-missing");
    missing.hidden = shown !== null;
    const reason =
      route.tab === "queue"
        ? `${name} is not a queue.`
        : keyspace === undefined
          ? `Only the first ${pluralize(view.keyspaces.length, "keyspace")} have this view.`
          : `${name} has no declared indexes.`;
    if (shown === null) setText(missing, mayExist ? reason : `There is no keyspace ${name}.`);
    if (shown !== "keys") this.keys.leave();
    if (shown !== "queue") this.queue.leave();
    if (shown === "shards" && keyspace !== undefined) this.showCharts(keyspace, view, model);
    if (shown === "keys") {
      const isDown = keyspace === undefined ? view.isStale === true : isUnknown(keyspace, view);
      this.keys.show(route, indexes, isDown);
    }
    if (shown === "indexes") this.indexes.update(indexes);
    if (shown === "queue" && queue !== undefined) this.queue.show(queue, route);
  }

  /** Drops the stored data that the page has read. */
  leave(): void {
    this.keys.leave();
    this.queue.leave();
  }

  private showCharts(keyspace: KeyspaceSummary, view: View, model: Model): void {
    const isSingle = hasOneShard(keyspace, view);
    setText(byId("shards-title"), isSingle ? "One shard holds all keys" : "Shards by hash range");
    byId("metric").hidden = isSingle;
    byId("single-shard").hidden = !isSingle;
    this.policy.update(keyspace, view);
    if (isSingle) this.single.update(keyspace, view, model);
    if (!this.charts?.fits(keyspace)) {
      this.charts = new ShardCharts(keyspace);
      byId("charts").replaceChildren(this.charts.element);
    }
    this.charts.update(keyspace, view, model);
  }
}

function summaryOf(keyspace: KeyspaceSummary, view: View): string {
  const { name, kind, count, keys, withoutLeader } = keyspace;
  const missing = isUnknown(keyspace, view) ? "keys and load unknown" : "keys are being counted";
  const load = totalOf(view.sample, name, "load");
  const parts = [pluralize(count, "shard")];
  if (withoutLeader) parts.push(`${withoutLeader} without a leader`);
  parts.push(keys === null ? missing : pluralize(keys, "key"));
  if (keyspace.bytes !== undefined) parts.push(bytes(keyspace.bytes));
  if (load !== null) parts.push(`load ${compact(load)} ${per(view.loadInterval)}`);
  return [kind ? `Type: ${kindName(kind)}` : "", parts.join(", ")].filter(Boolean).join(" · ");
}
