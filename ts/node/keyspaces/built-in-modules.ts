/** The catalogue of modules that a member can run without the application's help. */

import { scheduleModule } from "../../calls/schedules/module.ts";
import { transactionIdsModule } from "../../calls/transactions/ids.ts";
import type { BuiltInId } from "../../cluster/directory/state.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { ModuleIdentity } from "./open-request.ts";

const catalogue: ValuePerKey[] = [
  scheduleModule as ValuePerKey,
  transactionIdsModule as ValuePerKey,
];

/** Called by the package's entry point, because the parts are in a higher layer. */
export function addBuiltInModules(modules: readonly ValuePerKey[]): void {
  catalogue.push(...modules);
}

/** Finds a module of the given version or later. Modules accept the calls of earlier versions. */
export function findBuiltInModule({ kind, version }: BuiltInId): ValuePerKey | undefined {
  return catalogue.find((it) => it.kind === kind && (it.builtInVersion ?? 0) >= version);
}

/** Returns `undefined` for an application's module, even if a built-in one has the same kind. */
export function builtInIdOf({
  kind,
  builtInVersion: version,
}: ModuleIdentity = {}): BuiltInId | undefined {
  return kind === undefined || version === undefined ? undefined : { kind, version };
}
