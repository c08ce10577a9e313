/** `raft-kv init FOLDER`: scaffolds a runnable service from `examples/service/`. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { checkLocalPath } from "../../../base/backup-location.ts";
import { nearestName } from "../../../base/suggestions.ts";
import { VERSION } from "../../../base/version.ts";
import { type CliCommand, EXIT, UsageError } from "../command.ts";
import { CallFailed } from "../connection.ts";

/** Optional features, one template file each. */
const PARTS = ["sessions", "limits", "locks", "queue", "schedules"];
/** The number of existing files that an error lists. */
const LISTED_FILES_MAX = 3;
/** Valid npm package names. */
const PACKAGE_NAME = /^[a-z0-9][a-z0-9._-]{0,213}$/;
/** The placeholder name in the templates. With the suffix, it names Kubernetes objects. */
const TEMPLATE_NAME = /my-service(-raft-kv)?/g;
/** Kubernetes appends a revision hash, and the result must fit a 63-character label. */
const STATEFUL_SET_NAME_LENGTH_MAX = 52;

type Language = "typescript" | "javascript";
/** File contents by name. */
type Files = Readonly<Record<string, string>>;

export const init: CliCommand = {
  name: "init",
  parameters: "FOLDER",
  summary: "create a starter service",
  details:
    "Creates an HTTP service in a new or empty folder, with a test, PM2 and container files. It runs " +
    "as one process or three; see its README.md. Overwrites nothing and needs no cluster.",
  options: {
    with: { type: "string", help: `PARTS: any of ${PARTS.join(",")}`, isList: true },
    javascript: { type: "boolean", help: "generate JavaScript instead of TypeScript" },
  },
  async run({ positionals: [folder = ""], options, json, screen }) {
    checkLocalPath("FOLDER", folder, "Name a new or empty folder");
    const parts = partsOf(options.with);
    const language = options.javascript === true ? "javascript" : "typescript";
    const path = resolve(folder);
    const name = basename(path);
    if (!PACKAGE_NAME.test(name)) {
      const allowed = "lower-case letters, digits, and - . _ after the first character";
      throw new UsageError(`a service cannot be called ${name}: use ${allowed}`);
    }
    const files = {
      "package.json": manifest(name, language),
      ...renderTemplates(name, language, parts),
    };
    write(path, files);
    const created = `Created a service in ${folder}. See ${join(folder, "README.md")} for the next steps.`;
    if (json) screen.json({ folder: path, files: Object.keys(files).sort() });
    else screen.line(created);
    return EXIT.good;
  },
};

/** Parses `--with`. @throws UsageError */
function partsOf(option: string | boolean | undefined): string[] {
  if (typeof option !== "string") return [];
  const parts = option.split(",").map((part) => part.trim());
  for (const part of parts) {
    if (PARTS.includes(part)) continue;
    const near = nearestName(part, PARTS);
    const hint = near === null ? `Choose from ${PARTS.join(", ")}` : `Did you mean ${near}?`;
    throw new UsageError(`--with: unknown part ${JSON.stringify(part)}. ${hint}`);
  }
  return parts;
}

/** Renders the templates, omitting unselected parts and the lines that refer to their files. */
function renderTemplates(name: string, language: Language, parts: readonly string[]): Files {
  const text = readFileSync(new URL("./init.json", import.meta.url), "utf8");
  const templates = (JSON.parse(text) as Readonly<Record<Language, Files>>)[language];
  const left = PARTS.filter((part) => !parts.includes(part));
  const isOmitted = (line: string) =>
    left.some((part) => new RegExp(`\\b${part}\\.[jt]s\\b`).test(line));
  const files = Object.entries(templates).filter(([file]) => !isOmitted(file));
  return Object.fromEntries(
    files.map(([file, template]) => {
      const lines = template.split("\n").filter((line) => !isOmitted(line));
      const ownName = (_: string, suffix = "") =>
        (suffix !== "" || file === "kubernetes.yaml" ? kubernetesName(name) : name) + suffix;
      return [file, lines.join("\n").replace(TEMPLATE_NAME, ownName)];
    }),
  );
}

/** Converts a package name to a DNS label that YAML reads as a string. */
function kubernetesName(name: string): string {
  const label = name
    .replace(/[._]/g, "-")
    .replace(/^(?=\d|(y|n|yes|no|on|off|true|false|null)-*$)/, "app-");
  return label.slice(0, STATEFUL_SET_NAME_LENGTH_MAX).replace(/-+$/, "");
}

function manifest(name: string, language: Language): string {
  const isTyped = language === "typescript";
  const extension = isTyped ? "ts" : "js";
  const fields = {
    name,
    version: "0.1.0",
    private: true,
    type: "module",
    engines: { node: ">=26" },
    scripts: {
      start: `node service.${extension}`,
      cluster: `node cluster.${extension}`,
      test: "node --test",
      ...(isTyped && { check: "tsc" }),
    },
    dependencies: { "raft-kv": VERSION },
    ...(isTyped && { devDependencies: { "@types/node": "^26.0.0", typescript: "^7.0.0" } }),
  };
  return `${JSON.stringify(fields, null, 2)}\n`;
}

/** Writes files into a folder that is new or empty. @throws CallFailed */
function write(folder: string, files: Files): void {
  try {
    makeFolder(folder);
    const existing = readdirSync(folder).sort();
    if (existing.length > 0) throw notEmpty(folder, existing);
    // `wx` also protects files created since the check.
    for (const [name, text] of Object.entries(files)) {
      writeFileSync(join(folder, name), text, { flag: "wx" });
    }
  } catch (error) {
    if (error instanceof CallFailed) throw error;
    const { code, message } = error as NodeJS.ErrnoException;
    const problem = code === "EEXIST" || code === "ENOTDIR" ? "a file is in the way" : message;
    throw new CallFailed("INVALID_ARGUMENT", `${folder} cannot be written: ${problem}`, "fix");
  }
}

/**
 * Creates a folder and its parents. Recursive `mkdir` can loop forever if creation is impossible.
 */
function makeFolder(folder: string): void {
  if (existsSync(folder)) return;
  makeFolder(dirname(folder));
  mkdirSync(folder);
}

function notEmpty(folder: string, existing: readonly string[]): CallFailed {
  const left = existing.length - LISTED_FILES_MAX;
  const names = [
    ...existing.slice(0, LISTED_FILES_MAX),
    ...(left > 0 ? [`${left} more`] : []),
  ].join(", ");
  const message = `${folder} is not empty: ${names}. Choose a new or empty folder`;
  return new CallFailed("INVALID_ARGUMENT", message, "fix");
}
