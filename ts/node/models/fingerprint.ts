/** Identifies the code of a module, so that nodes can compare theirs. */
import { createHash } from "node:crypto";
import type { ValuePerKey } from "../../shard/module/module.ts";
import { type AnyFunction, callChecks, functionsOf } from "./define-value.ts";

/**
 * A short hash of a module's kind and the source text of its functions, ignoring whitespace and
 * their order, and of a model's schemas. It cannot see captured variables, other functions that they
 * call, or a schema's refinements and transformations.
 *
 * A built-in module is identified by its version instead, because its text differs between the
 * package's bundles, and in an application's own.
 */
export function fingerprintOf(module: ValuePerKey): string {
  const { kind, builtInVersion } = module;
  const code = builtInVersion === undefined ? sourcesOf(module) : [builtInVersion];
  return hashOf([kind, ...code]);
}

/** The same for a model's `upgrade` and its `version`. */
export function upgradeIdOf(upgrade: AnyFunction, version: unknown): string {
  return hashOf([version, Function.prototype.toString.call(upgrade)]);
}

function hashOf(parts: readonly unknown[]): string {
  const text = parts.join("\0").replace(/\s+/g, "");
  return createHash("sha256").update(text).digest("hex").slice(0, 8);
}

function sourcesOf(module: ValuePerKey): string[] {
  const sources = [...functionsOf(module), ["alarm", module.alarm]].flatMap(([name, run]) =>
    typeof run === "function" ? [`${name}:${Function.prototype.toString.call(run)}`] : [],
  );
  return [...sources, ...(callChecks(module)?.schemas?.describe() ?? [])].sort();
}
