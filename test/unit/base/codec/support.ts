/** Value generators and error helpers for the codec tests. */
import { fc } from "@fast-check/vitest";
import { RaftKVError } from "../../../../ts/base/errors.ts";

export function failure(run: () => unknown): RaftKVError {
  try {
    run();
  } catch (error) {
    if (error instanceof RaftKVError) return error;
    throw error;
  }
  throw new Error("nothing was thrown");
}

/** Builds a sparse array with a hole for each `HOLE`. */
export function sparseArray(...items: unknown[]): unknown[] {
  const copy = [...items];
  items.forEach((item, i) => {
    if (item === HOLE) delete copy[i];
  });
  return copy;
}
export const HOLE = Symbol("hole");

/** An arbitrary value, including shared and cyclic references. */
export const anyValue = fc
  .tuple(
    fc.anything({
      withBigInt: true,
      withDate: true,
      withMap: true,
      withSet: true,
      withTypedArray: true,
      withSparseArray: true,
      withBoxedValues: true,
      stringUnit: "binary",
      withNullPrototype: true,
      maxDepth: 4,
    }),
    fc.array(fc.tuple(fc.nat(), fc.nat()), { maxLength: 5 }),
  )
  .map(([value, links]) => withLinks(value, links));

function objectsOf(value: unknown): object[] {
  const found = new Set<object>();
  const visit = (part: unknown) => {
    if (typeof part !== "object" || part === null || found.has(part)) return;
    found.add(part);
    if (part instanceof Map) for (const [k, v] of part) [k, v].forEach(visit);
    else if (part instanceof Set) part.forEach(visit);
    else if (!ArrayBuffer.isView(part)) Object.values(part).forEach(visit);
  };
  visit(value);
  return [...found];
}

function withLinks(value: unknown, links: [number, number][]): unknown {
  const objects = objectsOf(value);
  for (const [from, to] of links) {
    const holder = objects[from % objects.length];
    const target = objects[to % objects.length];
    if (holder instanceof Map) holder.set("link", target);
    else if (holder instanceof Set) holder.add(target);
    else if (Array.isArray(holder)) holder.push(target);
    else if (holder?.constructor === Object) Reflect.set(holder, "link", target);
  }
  return value;
}
