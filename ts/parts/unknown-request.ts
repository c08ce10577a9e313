/** The error for a request that a part's module does not understand. */

/** Operators can send any argument through the CLI or HTTP, so the message names the remedy. */
export function unknownRequest(kind: "command" | "query", examples?: string): Error {
  const remedy = examples ?? "the methods of the part that owns this keyspace";
  return new Error(`unknown or incomplete ${kind}: use ${remedy}`);
}
