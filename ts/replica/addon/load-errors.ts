/** Explains why the addon failed to load and how to fix it. */
import { VERSION } from "../../base/version.ts";

/** The addon's version differs from the package's. */
export class StaleBinaryError extends Error {
  constructor(found: string) {
    super(`the native engine is version ${found}, but raft-kv is version ${VERSION}`);
  }
}

/** The code is running outside its installed package, typically from a bundle. */
export class BundledPackageError extends Error {}

const NODE = `Node.js ${process.version}`;

/** Node's messages for loads blocked by a flag. The loader preserves only the message text. */
const ADDONS_REFUSED = /loading addons is disabled/;
const FILES_REFUSED = /Access to this API has been restricted/;

/** How Node.js, the loader and Yarn Plug'n'Play report a binary that is not installed. */
const ABSENT =
  /^(Cannot find module|Unsupported (OS|architecture))|^Required package|^Qualified path/m;
const GLIBC_MISSING = /GLIBC_([\d.]+)' not found/;

/** Builds the user-facing message for a load failure. */
export function describeLoadFailure(cause: unknown): string {
  if (cause instanceof BundledPackageError) return BUNDLED;
  const messages = messagesOf(cause);
  if (messages.some((message) => ADDONS_REFUSED.test(message))) return addonsRefused();
  if (messages.some((message) => FILES_REFUSED.test(message))) return filesRefused();
  // The loader's own error comes first, followed by one cause for each path that it tried.
  const rejection = messages.slice(1).find((message) => !ABSENT.test(message));
  return [
    `raft-kv's native engine could not be loaded on ${platform()}, ${NODE}.`,
    ...(cause instanceof StaleBinaryError ? [`  ${cause.message}.`] : []),
    ...(rejection === undefined ? [] : describeRejection(rejection)),
    ...remedyFor(rejection),
  ].join("\n");
}

const BUNDLED = [
  "raft-kv's native engine could not be loaded: the package was inlined by a bundler.",
  "  Mark raft-kv as external, and install it where the application runs:",
  "  esbuild: `--external:raft-kv`;",
  '  webpack: `externalsType: "commonjs", externals: [/^raft-kv/]`;',
  '  Next.js: `serverExternalPackages: ["raft-kv"]`.',
  "  See docs/guide/bundlers.md in raft-kv for details.",
].join("\n");

function addonsRefused(): string {
  const [reason, advice] =
    process.permission === undefined
      ? ["--no-addons forbids it", "start the program without --no-addons"]
      : ["its permission model forbids addons", "start the program with --allow-addons as well"];
  return [
    `raft-kv's native engine could not be loaded by ${NODE}: ${reason}.`,
    `  raft-kv is an addon: ${advice}. The flag may also be set in NODE_OPTIONS.`,
  ].join("\n");
}

function filesRefused(): string {
  return [
    `raft-kv's native engine could not be loaded: the permission model of ${NODE} denies read access.`,
    `  Start the program with --allow-addons, and with --allow-fs-read for the folders raft-kv and`,
    `  raft-kv-${platform()} in node_modules, or for all of node_modules.`,
  ].join("\n");
}

function describeRejection(rejection: string): string[] {
  const reason = `  The binary was found, but the system rejected it: ${rejection}`;
  const needed = GLIBC_MISSING.exec(rejection)?.[1];
  if (needed === undefined) return [reason];
  return [`  It needs glibc ${needed}, but this system has ${glibcVersion()}.`, reason];
}

const MISSING_REMEDY = [
  "  in a project that uses raft-kv: `npm install` again without `--omit=optional`, and if",
  "    the lock file was made on another platform, remove node_modules and",
  "    package-lock.json first (npm/cli issue 4828);",
  "  in a checkout of raft-kv, or on a platform without a binary: install Rust",
  "    (https://rustup.rs) and run `npm run build`.",
  '  in a Next.js build with `output: "standalone"`: add to next.config.js',
  '    `outputFileTracingIncludes: { "/**": ["./node_modules/raft-kv*/**/*"] }`,',
  '    with pnpm, use the pattern `"./node_modules/.pnpm/raft-kv*/**/*"`.',
];

const GLIBC_REMEDY = [
  "  Use a newer distribution or base image, or build raft-kv from source on this system.",
  '  See "Supported platforms" in docs/guide/getting-started.md of raft-kv for details.',
];

const REJECTED_REMEDY = [
  "  Install any library named above, and check that the file system allows executable files.",
  "  If the file is damaged or comes from another platform, remove node_modules and reinstall.",
];

function remedyFor(rejection: string | undefined): readonly string[] {
  const override = process.env.NAPI_RS_NATIVE_LIBRARY_PATH;
  if (override) return [`  NAPI_RS_NATIVE_LIBRARY_PATH is ${override}: correct or unset it.`];
  if (rejection === undefined) return MISSING_REMEDY;
  return GLIBC_MISSING.test(rejection) ? GLIBC_REMEDY : REJECTED_REMEDY;
}

/** Lists the messages of an error's cause chain. */
function messagesOf(error: unknown): string[] {
  const found: string[] = [];
  for (let at = error; at instanceof Error && found.length < 100; at = at.cause) {
    found.push(at.message);
  }
  return found;
}

function platform(): string {
  return [process.platform, process.arch, libc()].filter(Boolean).join("-");
}

function libc(): string {
  if (process.platform !== "linux") return "";
  return glibcVersion() === undefined ? "musl" : "gnu";
}

function glibcVersion(): string | undefined {
  const report = process.report?.getReport() as { header?: Record<string, string> } | undefined;
  return report?.header?.glibcVersionRuntime;
}
