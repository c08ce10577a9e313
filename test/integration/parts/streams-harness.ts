/** Helpers for the tests of streams. */
import { vi } from "vitest";
import type { ReadOptions, StreamRecord, Streams } from "../../../ts/parts/index.ts";

/** Repeats assertions until they pass. The timeout only keeps a failed test from hanging. */
export function until(check: () => unknown): Promise<unknown> {
  return vi.waitFor(check, { timeout: 60_000, interval: 10 });
}

export function records<Entry>(
  streams: Streams<Entry>,
  stream: string,
  options?: ReadOptions,
): Promise<StreamRecord<Entry>[]> {
  return Array.fromAsync(streams.read(stream, options));
}

export async function entries<Entry>(
  streams: Streams<Entry>,
  stream: string,
  options?: ReadOptions,
): Promise<Entry[]> {
  return (await records(streams, stream, options)).map(({ entry }) => entry);
}

/** The stored keys of one kind. */
export async function storedKeys(
  streams: Streams<never> | object,
  kind: "head" | "segment" | "appended",
): Promise<number> {
  return Reflect.get(streams, "connection").keyspace.count({
    prefix: kind === "head" ? "head " : [kind],
  });
}

/** An entry of about this many bytes that carries a number. */
export function padded(number: number, bytes = 1_000): [number, string] {
  return [number, "x".repeat(bytes)];
}
