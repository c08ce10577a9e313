/** Route, request and response types of the admin server. */
import type { Right } from "../../base/roles.ts";
import type { Json } from "../types.ts";

/** An authorized, parsed request. */
export interface AdminRequest {
  readonly query: URLSearchParams;
  /** The body of a POST; an empty one counts as `{}`. */
  readonly body: { readonly [name: string]: Json };
  /** The `Last-Event-ID` header of a reconnecting event stream. */
  readonly lastEvent?: string | undefined;
  /** The values of all `Idempotency-Key` headers. */
  readonly idempotencyKeys?: readonly string[] | undefined;
  /** Aborted when the client disconnects or the server closes. */
  readonly signal: AbortSignal;
}

/** Writes part of a streamed response, and waits if there is backpressure. */
export type SendPart = (part: string) => Promise<void>;

/** The content type of a response in the binary value encoding. */
export const VALUE_TYPE = "application/vnd.raft-kv.value";

/** A route's response. */
export type AdminResponse =
  | { readonly status?: number; readonly json: Json }
  | { readonly value: unknown }
  | {
      readonly status?: number;
      readonly type: string;
      readonly text: string;
      /** Added to the default headers. */
      readonly headers?: Readonly<Record<string, string>>;
    }
  /** A stream, such as server-sent events. Ends when the promise settles or the signal aborts. */
  | { readonly type: string; readonly stream: (send: SendPart) => Promise<void> };

/**
 * The access level that a route requires:
 * - `anybody`: no credentials, as for health probes.
 * - `readers`: changes nothing and exposes no keys or values, except schedule names.
 * - `data`: reads or writes keys and values, but does not manage the cluster.
 * - `operators`: full access.
 */
export type Access = "anybody" | "readers" | "data" | "operators";

/** One path with one method. */
export interface Route {
  /** A POST may change state, so it accepts only same-origin JSON. */
  readonly method: "GET" | "POST";
  /** The exact path, such as `/v1/status`. */
  readonly path: string;
  readonly access: Access;
  /** Opens a `data` route to the roles with this right on its `keyspace` argument. */
  readonly right?: Right | undefined;
  /** Overrides the default body size limit. */
  readonly bodyBytesMax?: number;
  answer(request: AdminRequest): AdminResponse | Promise<AdminResponse>;
}
