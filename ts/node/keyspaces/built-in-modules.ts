/** The catalogue of modules that a member can run without the application's help. */

import { scheduleModule } from "../../calls/schedules/module.ts";
import { transactionIdsModule } from "../../calls/transactions/ids.ts";
import type { BuiltInId, KeyspaceLabels } from "../../cluster/directory/state.ts";
import type { ValuePerKey } from "../../shard/module/module.ts";
import type { ModuleIdentity } from "./open-request.ts";

/** The node's own modules, and those of the parts, which come from a higher layer. */
export class BuiltInModules {
  private readonly modules: readonly ValuePerKey[];

  constructor(ofParts: readonly ValuePerKey[] = []) {
    this.modules = [scheduleModule as ValuePerKey, transactionIdsModule as ValuePerKey, ...ofParts];
  }

  /** Finds a module of the given version or later. Modules accept the calls of earlier versions. */
  find(id: BuiltInId | null | undefined): ValuePerKey | undefined {
    if (!id) return undefined;
    return this.modules.find((it) => it.kind === id.kind && (it.builtInVersion ?? 0) >= id.version);
  }
}

/** Returns `undefined` for an application's module, even if a built-in one has the same kind. */
export function builtInIdOf({
  kind,
  builtInVersion: version,
}: ModuleIdentity = {}): BuiltInId | undefined {
  return kind === undefined || version === undefined ? undefined : { kind, version };
}

/** What the directory records of the module that a keyspace is registered with. */
export function labelsOf(module: ModuleIdentity | undefined): KeyspaceLabels {
  if (module === undefined) return {};
  const builtIn = builtInIdOf(module);
  return builtIn === undefined ? { isCustom: true } : { builtIn };
}

/** Whether a module could destroy the values of a keyspace that was registered with another. */
export function isForeign(
  module: ModuleIdentity | undefined,
  { builtIn, isCustom }: KeyspaceLabels = {},
): boolean {
  if (module === undefined) return false;
  if (builtIn !== undefined) return module.kind !== builtIn.kind;
  return isCustom === true && builtInIdOf(module) !== undefined;
}
