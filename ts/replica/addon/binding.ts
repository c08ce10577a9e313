/** Loads the compiled addon. Only this folder may use the generated loader and its declarations. */
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import type * as Binding from "../../../native/binding.cjs";
import { RaftKVError } from "../../base/errors.ts";
import { VERSION } from "../../base/version.ts";
import { BundledPackageError, describeLoadFailure, StaleBinaryError } from "./load-errors.ts";

/** The addon's exports. */
export type { Binding };

/** Paths of the generated loader, relative to dist/ and to this source file. */
const LOADERS = ["../native/binding.cjs", "../../../native/binding.cjs"];

let loaded: typeof Binding | undefined;

/**
 * Returns the addon, loading it on first use. Set `NAPI_RS_NATIVE_LIBRARY_PATH` to load a binary
 * other than the installed one.
 */
export function loadBinding(): typeof Binding {
  if (loaded !== undefined) return loaded;
  try {
    const require = createRequire(import.meta.url);
    const binding = require(findLoader()) as typeof Binding;
    checkVersion(binding);
    loaded = binding;
    return loaded;
  } catch (cause) {
    throw new RaftKVError("INTERNAL", describeLoadFailure(cause), { cause, action: "fix" });
  }
}

function findLoader(): string {
  const urls = LOADERS.map((path) => new URL(path, import.meta.url));
  const found = urls.find((url) => existsSync(url));
  if (found !== undefined) return fileURLToPath(found);
  const message = `none of ${urls.map((url) => fileURLToPath(url))} exists`;
  // An unbuilt or partly copied package still has its manifest; a bundled one does not.
  const isInstalled = urls.some((url) => isManifest(new URL("../package.json", url)));
  throw isInstalled ? new Error(message) : new BundledPackageError(message);
}

/** Whether the file is raft-kv's package.json. */
function isManifest(url: URL): boolean {
  try {
    return JSON.parse(readFileSync(url, "utf8")).name === "raft-kv";
  } catch {
    return false;
  }
}

/** A binary of another version may use different byte layouts and return wrong results. */
function checkVersion(binding: Partial<typeof Binding>): void {
  const found = binding.version?.() ?? "unknown";
  if (found !== VERSION) throw new StaleBinaryError(found);
}
