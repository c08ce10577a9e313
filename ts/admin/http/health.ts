/** Endpoints for health probes and Prometheus. */
import { EXPOSITION_TYPE } from "../../base/metrics/exposition.ts";
import type { Route } from "./route.ts";

/** Supplies the node's metrics and readiness. */
export interface HealthSource {
  /** @throws `NOT_ACTIVE` while the node is not active */
  metrics(options: { readonly shards: boolean }): Promise<string>;
  readiness(): { readonly ready: boolean; readonly reasons: readonly string[] };
}

/** The `/livez`, `/readyz` and `/metrics` routes. */
export function healthRoutes(source: HealthSource): Route[] {
  return [
    // Any response proves that the event loop is running.
    {
      method: "GET",
      path: "/livez",
      access: "anybody",
      answer: () => ({ json: { live: true } }),
    },
    {
      method: "GET",
      path: "/readyz",
      access: "anybody",
      answer: () => {
        const { ready, reasons } = source.readiness();
        return { status: ready ? 200 : 503, json: { ready, reasons } };
      },
    },
    {
      method: "GET",
      path: "/metrics",
      access: "readers",
      answer: async ({ query }) => {
        const shards = ["1", "true"].includes(query.get("shards") ?? "");
        return { type: EXPOSITION_TYPE, text: await source.metrics({ shards }) };
      },
    },
  ];
}
