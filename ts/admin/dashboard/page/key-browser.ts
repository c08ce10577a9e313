/** The key browser. */
import { describeField } from "../../../base/indexes/fields.ts";
import type { BrowsedKey, BrowsedPage } from "../../browse-types.ts";
import type { IndexView } from "../../types.ts";
import { DATA_PATHS } from "../types.ts";
import { type DataClient, problemOf } from "./data-client.ts";
import { closeDetail, showDetail } from "./detail.ts";
import { byId, createElement, KeyedList, makeScrollable, setAttribute, setText } from "./dom.ts";
import { age, count, pluralize, previewText } from "./format.ts";
import { Pager } from "./pager.ts";
import { type KeyspaceRoute, linkOf } from "./route.ts";
import { fillButton, Table } from "./table.ts";

/** The table shows this much of a key. The dialog shows all of it. */
const KEY_CHARACTERS_MAX = 200;
const NO_TERMS =
  'No key has these terms. Their types matter: 42 is a number, "42" a string, ' +
  "Date(2027-01-31T12:00:00Z) a date and 42n a bigint.";

/** Lists a keyspace's keys page by page. It reads on request only, never periodically. */
export class KeyBrowser {
  private readonly client: DataClient;
  private readonly input = byId<HTMLInputElement>("prefix");
  private readonly order = byId<HTMLSelectElement>("key-order");
  private readonly orders = new KeyedList(this.order, (value: string) => ({
    element: createElement("option", {
      text: value ? `Index ${value}` : "Key",
      attributes: { value },
    }),
  }));
  private readonly pager = new Pager("keys");
  private readonly table = new Table<BrowsedKey>("Keys", [
    {
      title: "Key",
      kind: "key",
      fill: (cell, { key }) =>
        fillButton(cell, shorten(JSON.stringify(key)), () => void this.inspect(key)),
    },
    {
      title: "Value",
      kind: "value",
      text: previewText,
    },
    { title: "TTL", kind: "number", text: ttlText },
    { title: "Shard", kind: "secondary", text: ({ shard }) => shard },
  ]);
  private shown: KeyspaceRoute | undefined;
  private wasDown = false;
  private request = new AbortController();

  constructor(client: DataClient) {
    this.client = client;
    byId("keys").append(this.table.element);
    makeScrollable(byId("keys"), "Page of keys");
    client.onToken(() => void this.load());
    this.order.addEventListener("change", () => {
      const changes = { index: this.order.value, prefix: "", cursors: [] };
      if (this.shown !== undefined) location.hash = linkOf(this.shown, changes);
    });
    byId("prefix-form").addEventListener("submit", (event) => {
      event.preventDefault();
      if (this.shown === undefined) return;
      const link = linkOf(this.shown, { prefix: this.input.value, cursors: [] });
      if (link === linkOf(this.shown)) void this.load();
      else location.hash = link;
    });
  }

  /** Loads the route's page, unless it is already shown. A failed one loads again after an outage. */
  show(route: KeyspaceRoute, indexes: readonly IndexView[], isDown: boolean): void {
    const mayRecover = this.wasDown && !isDown && byId("keys-problem").textContent !== "";
    this.wasDown = isDown;
    this.showOrders(route, indexes);
    const before = this.shown;
    if (before !== undefined && linkOf(before) === linkOf(route) && !mayRecover) return;
    const search = (it: KeyspaceRoute) => linkOf(it, { cursors: [] });
    if (before === undefined || search(before) !== search(route)) this.leave();
    this.shown = route;
    this.input.value = route.prefix;
    this.order.value = route.index;
    void this.load();
  }

  private showOrders({ index }: KeyspaceRoute, indexes: readonly IndexView[]): void {
    const names = [...new Set(["", ...indexes.map(({ name }) => name), index])];
    this.orders.update(names, String, () => undefined);
    this.order.hidden = names.length === 1;
    const fields = indexes.find(({ name }) => name === index)?.fields ?? [];
    const [first = "a field", ...others] = fields.map(describeField);
    const several = others.length === 0 ? "" : `, or an array [${[first, ...others].join(", ")}]`;
    const ofKeys = 'Text such as user:1, or an array such as ["users"]';
    setText(byId("prefix-label"), index === "" ? "Prefix" : "Terms");
    setAttribute(this.input, "placeholder", index === "" ? ofKeys : `The exact ${first}${several}`);
  }

  /** Cancels requests and clears the table. */
  leave(): void {
    if (this.shown === undefined) return;
    this.shown = undefined;
    this.request.abort();
    this.client.dismiss();
    this.render(undefined, "");
    closeDetail();
  }

  private async load(): Promise<void> {
    if (this.shown === undefined) return;
    const signal = this.nextRequest();
    setText(byId("keys-status"), "Loading…");
    try {
      const { keyspace, prefix, index, cursors } = this.shown;
      const body = { keyspace, prefix, index: index || undefined, cursor: cursors.at(-1) };
      const page = await this.client.post<BrowsedPage>(DATA_PATHS.keys, body, signal);
      this.render(page, "");
    } catch (error) {
      if (signal.aborted) return;
      this.render(undefined, problemOf(error));
    }
  }

  private render(page: BrowsedPage | undefined, problem: string): void {
    const entries = page?.entries ?? [];
    setText(byId("keys-problem"), problem);
    byId("keys").hidden = entries.length === 0;
    this.pager.loaded(this.shown, page?.cursor ?? null);
    this.table.update(entries, ({ key }) => JSON.stringify(key));
    byId("keys").scrollTop = 0;
    setText(byId("keys-status"), page === undefined ? "" : this.statusOf(page) + omittedText(page));
  }

  private statusOf({ entries, order, scanned, cursor }: BrowsedPage): string {
    const number = (this.shown?.cursors.length ?? 0) + 1;
    const isFiltered = this.shown?.prefix !== "";
    if (entries.length === 0 && cursor === null) {
      if (number > 1) return "There are no further keys.";
      if (order === "index") return isFiltered ? NO_TERMS : "No key has the fields of this index.";
      return isFiltered ? "No key has this prefix." : "The keyspace has no keys.";
    }
    const page = `Page ${count(number)}: ${pluralize(entries.length, "key")}`;
    if (order !== "hash") return `${page}, in ${order} order.`;
    if (!isFiltered) return `${page}, in hash order.`;
    const more = cursor === null ? "" : " Next continues the search.";
    return `${page} among ${count(scanned)} searched, in hash order.${more}`;
  }

  private async inspect(key: BrowsedKey["key"]): Promise<void> {
    const keyspace = this.shown?.keyspace;
    const { signal } = this.request;
    try {
      const body = { keyspace, key };
      const found = await this.client.post<BrowsedKey | null>(DATA_PATHS.value, body, signal);
      setText(byId("keys-problem"), "");
      const title = JSON.stringify(key);
      if (found === null) {
        showDetail({ title, facts: [], blocks: [], note: "This key no longer exists." });
        return;
      }
      const truncated = "The value is truncated. `npx raft-kv get KEYSPACE KEY` prints all of it.";
      showDetail({
        title,
        facts: [
          ["TTL", ttlText(found)],
          ["Shard", found.shard],
        ],
        blocks: [["Value", previewText(found)]],
        note: found.isTruncated ? truncated : undefined,
      });
    } catch (error) {
      if (!signal.aborted) setText(byId("keys-problem"), problemOf(error));
    }
  }

  private nextRequest(): AbortSignal {
    this.request.abort();
    this.request = new AbortController();
    return this.request.signal;
  }
}

function omittedText({ omitted = 0 }: BrowsedPage): string {
  if (omitted === 0) return "";
  const keys = pluralize(omitted, "key");
  return ` The index omits ${keys} with an invalid field: see \`npx raft-kv index status\`.`;
}

function ttlText({ ttl }: BrowsedKey): string {
  if (ttl === undefined) return "unknown";
  return ttl === null ? "none" : age(ttl);
}

function shorten(key: string): string {
  return key.length > KEY_CHARACTERS_MAX ? `${key.slice(0, KEY_CHARACTERS_MAX)}…` : key;
}
