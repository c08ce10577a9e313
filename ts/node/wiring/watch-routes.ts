/** Streams a keyspace's changes as server-sent events, for clients in other languages. */

import type { Route } from "../../admin/http/route.ts";
import { parseJson } from "../../admin/input.ts";
import { fromJson, toJson } from "../../admin/json.ts";
import type { Json } from "../../admin/types.ts";
import { checkNames, invalidOption } from "../../base/validation.ts";
import { asError, DEFAULT_CALL } from "../../calls/call.ts";
import { Watch } from "../../calls/watch/watch.ts";
import { checkKeyspaceName } from "../../config/options/checks.ts";
import { checkWatchOptions } from "../../config/options/watch-options.ts";
import type { Gateway } from "../keyspaces/local-keyspaces.ts";
import { keyspaceLookup, limitOf } from "../keyspaces/name-lookups.ts";
import { feedPorts } from "./feed-ports.ts";

/** Keep-alive interval, since proxies close idle streams. */
const KEEP_ALIVE_MS = 15_000;

/** The `/v1/watch` route. `gateway` returns the active node or throws `NOT_ACTIVE`. */
export function watchRoutes(gateway: () => Gateway): Route[] {
  return [
    {
      method: "GET",
      path: "/v1/watch",
      access: "data",
      right: "read",
      answer: async ({ query, signal, lastEvent }) => {
        const { core, keyspaces } = gateway();
        const name = query.get("keyspace");
        checkKeyspaceName(name);
        checkParameters(query);
        const keys = query.get("keys");
        const options = {
          present: ["true", "1"].includes(query.get("present") ?? ""),
          from: lastEvent ?? query.get("from") ?? undefined,
          ...(keys !== null && { keys: keysIn(keys) }),
          signal,
        };
        const plan = checkWatchOptions(options, name);
        const ports = feedPorts(core, keyspaces, name);
        // Report a missing keyspace as an HTTP error, before the stream starts.
        const lookup = keyspaceLookup({ core, keyspaces }, name);
        await core.lookups.after(lookup, limitOf(DEFAULT_CALL), () => ports.groups());
        const changes = new Watch(ports, plan);
        return {
          type: "text/event-stream",
          stream: async (send) => {
            const alive = setInterval(
              () => void send(":\n\n").catch(() => undefined),
              KEEP_ALIVE_MS,
            );
            try {
              for await (const { key, before, after, isPresent } of changes) {
                const change = { key, before, after, isPresent };
                const data = Object.entries(change).map(([name, part]) => [name, toJson(part)]);
                await send(eventOf("change", Object.fromEntries(data), changes.token));
              }
            } catch (error) {
              const { code, message } = asError(error);
              if (!signal.aborted) await send(eventOf("error", { code, message }));
            } finally {
              clearInterval(alive);
            }
          },
        };
      },
    },
  ];
}

function keysIn(text: string): unknown {
  const explain = () => 'keys is not valid JSON: pass an array, such as keys=["a","b"]';
  return fromJson(parseJson(text, explain));
}

function eventOf(type: string, data: Json, id?: string): string {
  // `JSON.stringify` emits no line breaks, so one data line is enough.
  const head = id === undefined ? "" : `id: ${id}\n`;
  return `${head}event: ${type}\ndata: ${JSON.stringify(data)}\n\n`;
}

/** An ignored filter, such as `key=` or `prefix=`, would stream the changes of every key. */
function checkParameters(query: URLSearchParams): void {
  checkNames("watch option", Object.fromEntries(query), ["keyspace", "keys", "present", "from"]);
  for (const [name, value] of query) {
    if (value !== query.get(name)) throw invalidOption(name, value, "given only once");
    if (name === "present" && !["true", "1", "false", "0"].includes(value)) {
      throw invalidOption(name, value, "true or false");
    }
  }
}
