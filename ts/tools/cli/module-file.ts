/** Loads the file given to `raft-kv serve --module`. */
import { statSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { inspect } from "node:util";
import type { NodeOptions, RaftKVNode } from "raft-kv";
import { RaftKVError } from "../../base/errors.ts";
import { isRecord } from "../../base/validation.ts";
import { UsageError } from "./command.ts";

/** The exports of a module file. */
export interface ModuleFile {
  readonly options: NodeOptions;
  /** Runs the default export, which opens the application's keyspaces. */
  setUp(node: Pick<RaftKVNode, "fleet" | "kv">): Promise<void>;
}

/** Imports and validates a module file. @throws `UsageError`, `INVALID_MODULE` */
export async function loadModuleFile(path: string): Promise<ModuleFile> {
  if (statSync(path, { throwIfNoEntry: false })?.isFile() !== true) {
    throw new UsageError(`--module ${path} is not a file`);
  }
  const loaded: Record<string, unknown> = await import(pathToFileURL(path).href).catch((error) => {
    throw invalid(path, `cannot be loaded: ${inspect(error)}`);
  });
  // The exports object of a CommonJS file arrives as the default export.
  const { default: setUp, options } = isRecord(loaded.default) ? loaded.default : loaded;
  if (typeof setUp !== "function" && (setUp !== undefined || options === undefined)) {
    const example = "export default async ({ kv }) => { await kv.openKeyspace(...) }";
    throw invalid(path, `must export a function, as in: ${example}`);
  }
  if (options !== undefined && !isRecord(options)) {
    throw invalid(path, 'must export options as an object, such as { memory: "1 GiB" }');
  }
  return {
    options: options ?? {},
    async setUp(node) {
      try {
        await setUp?.(node);
      } catch (error) {
        throw invalid(path, `failed: ${inspect(error)}`);
      }
    },
  };
}

function invalid(path: string, problem: string): RaftKVError {
  return new RaftKVError("INVALID_MODULE", `the module file ${path} ${problem}`);
}
