/** Finds the parts of a value that do not survive copying. */
import { Writer, writeValueLenient } from "../../../base/codec/index.ts";
import { isInstance, kindOf, objectKind } from "../../../base/codec/kind.ts";
import { addParts } from "../../../base/codec/storable.ts";

/** The maximum number of nested values searched for class instances. */
const PARTS_MAX = 10_000;
/** The maximum number of problems reported per value. */
const REPORTED_MAX = 5;

/** Describes each part that would be lost or altered, starting with its path. */
export function findCloneProblems(name: string, value: unknown): string[] {
  if (typeof value !== "object" || value === null) {
    const lost = typeof value === "function" || typeof value === "symbol";
    return lost ? [`${name} is ${kindOf(value)}, which cannot be copied`] : [];
  }
  const problems: string[] = [];
  try {
    writeValueLenient(new Writer(), value, (path, kind) => {
      problems.push(`${name}${path} is ${kind}, which cannot be copied`);
    });
    for (const [path, made] of instancesIn(value)) {
      problems.push(`${name}${path} is ${made}, an instance of a class: a copy is a plain object`);
    }
  } catch {
    problems.push(`${name} cannot be read as a whole: a getter or a Proxy throws`);
  }
  return problems.slice(0, REPORTED_MAX);
}

/** Yields the paths of class instances, whose copies lose their prototype. */
function* instancesIn(value: object): Generator<readonly [path: string, kind: string]> {
  const waiting: unknown[] = [value];
  const paths = [""];
  const seen = new Set<unknown>();
  for (let at = 0; at < waiting.length; at++) {
    const part = waiting[at];
    if (typeof part !== "object" || part === null || seen.has(part)) continue;
    seen.add(part);
    const path = paths[at] as string;
    const kind = objectKind(part);
    if (kind === "plain" && isInstance(part)) yield [path, kindOf(part)];
    addParts(part, kind, path, waiting, paths, PARTS_MAX);
  }
}
