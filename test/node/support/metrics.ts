/** Reading what `fleet.metrics()` gives. */

/** The first sample of a metric, named without `raftkv_`. */
export function metricOf(text: string, name: string): number {
  return Number(new RegExp(`^raftkv_${name}(?:\\{.*\\})? (.+)`, "m").exec(text)?.[1]);
}
