/** The key browser. */
import type { BrowsedKey, BrowsedPage } from "../../browse-types.ts";
import { DATA_PATHS } from "../types.ts";
import { type DataClient, problemOf } from "./data-client.ts";
import { closeDetail, showDetail } from "./detail.ts";
import { byId, makeScrollable, setText } from "./dom.ts";
import { age, count, pluralize, previewText } from "./format.ts";
import { Pager } from "./pager.ts";
import { keyspaceLink } from "./route.ts";
import { fillButton, Table } from "./table.ts";

/** The table shows this much of a key. The dialog shows all of it. */
const KEY_CHARACTERS_MAX = 200;

/** Lists a keyspace's keys page by page. It reads on request only, never periodically. */
export class KeyBrowser {
  private readonly client: DataClient;
  private readonly input = byId<HTMLInputElement>("prefix");
  private readonly pager = new Pager("keys", () => void this.load());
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
  private shown: { readonly keyspace: string; readonly prefix: string } | undefined;
  private request = new AbortController();

  constructor(client: DataClient) {
    this.client = client;
    byId("keys").append(this.table.element);
    makeScrollable(byId("keys"), "Page of keys");
    client.onToken(() => void this.load());
    byId("prefix-form").addEventListener("submit", (event) => {
      event.preventDefault();
      if (this.shown === undefined) return;
      const { keyspace, prefix } = this.shown;
      if (this.input.value !== prefix) {
        location.hash = keyspaceLink(keyspace, "keys", this.input.value);
        return;
      }
      this.pager.reset();
      void this.load();
    });
  }

  /** Loads the first page, unless this selection is already shown. */
  show(keyspace: string, prefix: string): void {
    if (this.shown?.keyspace === keyspace && this.shown.prefix === prefix) return;
    this.leave();
    this.shown = { keyspace, prefix };
    this.input.value = prefix;
    void this.load();
  }

  /** Cancels requests and clears the table. */
  leave(): void {
    if (this.shown === undefined) return;
    this.shown = undefined;
    this.request.abort();
    this.pager.reset();
    this.client.dismiss();
    this.render(undefined, "");
    closeDetail();
  }

  private async load(): Promise<void> {
    if (this.shown === undefined) return;
    const signal = this.nextRequest();
    setText(byId("keys-status"), "Loading…");
    try {
      const body = { ...this.shown, cursor: this.pager.cursor };
      const page = await this.client.post<BrowsedPage>(DATA_PATHS.keys, body, signal);
      this.pager.loaded(page.cursor);
      this.render(page, "");
    } catch (error) {
      if (signal.aborted) return;
      this.pager.loaded(null);
      this.render(undefined, problemOf(error));
    }
  }

  private render(page: BrowsedPage | undefined, problem: string): void {
    const entries = page?.entries ?? [];
    setText(byId("keys-problem"), problem);
    byId("keys").hidden = entries.length === 0;
    byId("keys-pages").hidden = this.pager.page === 1 && (page?.cursor ?? null) === null;
    this.table.update(entries, ({ key }) => JSON.stringify(key));
    byId("keys").scrollTop = 0;
    setText(byId("keys-status"), page === undefined ? "" : this.statusOf(page));
  }

  private statusOf({ entries, order, scanned, cursor }: BrowsedPage): string {
    const isFiltered = this.shown?.prefix !== "";
    if (entries.length === 0 && cursor === null) {
      if (this.pager.page > 1) return "There are no further keys.";
      return isFiltered ? "No key has this prefix." : "The keyspace has no keys.";
    }
    const page = `Page ${count(this.pager.page)}: ${pluralize(entries.length, "key")}`;
    if (order === "key") return `${page}, in key order.`;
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

function ttlText({ ttl }: BrowsedKey): string {
  if (ttl === undefined) return "unknown";
  return ttl === null ? "none" : age(ttl);
}

function shorten(key: string): string {
  return key.length > KEY_CHARACTERS_MAX ? `${key.slice(0, KEY_CHARACTERS_MAX)}…` : key;
}
