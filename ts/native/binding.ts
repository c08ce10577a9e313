/**
 * Loads the compiled addon, and says what to do when it is not there (`unloadable.ts`). Only this
 * folder knows of the generated loader and its declarations.
 */
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { isMainThread } from "node:worker_threads";
import type * as Binding from "../../native/binding.cjs";
import { RaftKVError } from "../errors.ts";
import { VERSION } from "../version.ts";
import { StaleBinary, TakenApart, unloadableMessage } from "./unloadable.ts";

/** What the addon exports. */
export type { Binding };

/** Where the generated loader is, seen from dist/ and from this file. */
const LOADERS = ["../native/binding.cjs", "../../native/binding.cjs"];

let loaded: typeof Binding | undefined;

/**
 * The addon, loaded at the first call. The environment variable `NAPI_RS_NATIVE_LIBRARY_PATH` names
 * a binary to load instead of the installed one.
 */
export function loadBinding(): typeof Binding {
  if (loaded !== undefined) return loaded;
  if (!isMainThread) {
    throw new RaftKVError(
      "INVALID_OPTION",
      "worker threads are not supported yet: open raft-kv on the main thread of the process",
    );
  }
  try {
    const require = createRequire(import.meta.url);
    const binding = require(findLoader()) as typeof Binding;
    checkVersion(binding);
    loaded = binding;
    return loaded;
  } catch (cause) {
    throw new RaftKVError("INTERNAL", unloadableMessage(cause), { cause, action: "fix" });
  }
}

function findLoader(): string {
  const urls = LOADERS.map((path) => new URL(path, import.meta.url));
  const found = urls.find((url) => existsSync(url));
  if (found !== undefined) return fileURLToPath(found);
  const message = `none of ${urls.map((url) => fileURLToPath(url))} exists`;
  // A package that was never built, or copied in part, has its manifest where the loader should be.
  const isInstalled = urls.some((url) => isManifest(new URL("../package.json", url)));
  throw isInstalled ? new Error(message) : new TakenApart(message);
}

/** Is this the manifest of raft-kv? */
function isManifest(url: URL): boolean {
  try {
    return JSON.parse(readFileSync(url, "utf8")).name === "raft-kv";
  } catch {
    return false;
  }
}

/** A binary of another version may speak another language at the boundary, and answer wrongly. */
function checkVersion(binding: Partial<typeof Binding>): void {
  const found = binding.version?.() ?? "of another time";
  if (found !== VERSION) throw new StaleBinary(found);
}
