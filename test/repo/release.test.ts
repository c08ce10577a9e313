/** The release workflow and scripts. `npm run release:rehearse` tests publishing itself. */

import { once } from "node:events";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, it, onTestFinished } from "vitest";
import { pack, TARGETS } from "../../scripts/pack.mjs";
import { checkPortable } from "../../scripts/release/portability.mjs";
import { attempt, run } from "../../scripts/steps.mjs";
import { scratchDirectory } from "../integration/process/support/programs.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const { napi, peerDependencies } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
  readonly napi: { readonly targets: readonly string[] };
  readonly peerDependencies: Readonly<Record<string, string>>;
};

it("the release workflow builds every platform in package.json", () => {
  const workflow = readFileSync(join(ROOT, ".github/workflows/release.yml"), "utf8");
  const [, build] = /\n {2}build:\n(.*?)\n {2}\w+:\n/s.exec(workflow.replace(/\n\s*#.*/g, ""))!;
  const built = [...build!.matchAll(/\{ target: ([\w-]+),/g)].map(([, target]) => target);
  expect(built.sort()).toEqual([...napi.targets].sort());
});

it("packing a release fails and names the missing binary", async () => {
  const folder = mkdtempSync(join(tmpdir(), "raft-kv-release-"));
  try {
    await expect(pack(folder, { all: true })).rejects.toThrow(/raft-kv\.win32-x64-msvc\.node/);
    expect(readdirSync(folder)).toEqual([]);
  } finally {
    rmSync(folder, { recursive: true });
  }
});

it("the release workflow runs every platform's binary before it publishes", () => {
  const workflow = readFileSync(join(ROOT, ".github/workflows/release.yml"), "utf8");
  const tested = workflow.match(/(?<=\{ platform: )[\w-]+/g);
  expect(tested).toEqual(TARGETS.map(({ platformArchABI }) => platformArchABI));
  expect(workflow.split("\n  publish:\n")[1]).toContain("needs: [test, smoke]");
});

it("a binary may need neither a recent glibc nor the Visual C++ Redistributable", () => {
  const check = (...names: string[]) =>
    checkPortable("a.node", Buffer.from(`${names.join("\0")}\0`));
  expect(() => check("GLIBC_2.3.4", "GLIBC_2.9", "GLIBC_2.28", "KERNEL32.dll")).not.toThrow();
  expect(() => check("GLIBC_2.34", "GLIBC_2.9")).toThrow("needs glibc 2.34");
  expect(() => check("VCRUNTIME140_1.dll")).toThrow("needs VCRUNTIME140_1.dll");
});

it.each([
  ["linux-x64-musl", "GLIBC_2.17", "must run on musl"],
  ["win32-x64-msvc", "libstdc++-6.dll", "needs libstdc++-6.dll"],
  ["win32-x64-msvc", "libgcc_s_seh-1.dll", "needs libgcc_s_seh-1.dll"],
])("the binary for %s may not import %s", (platform, name, message) => {
  const check = (imported: string) =>
    checkPortable(`raft-kv.${platform}.node`, Buffer.from(`\0${imported}\0`));
  expect(() => check("memcpy")).not.toThrow();
  expect(() => check(name)).toThrow(message);
});

it("optional peers accept any version, so an unused adapter cannot block an install", () => {
  expect(new Set(Object.values(peerDependencies))).toEqual(new Set(["*"]));
});

it.each([
  ["from the tag v1.0.0, not v1.0.1", {}, ["--tag", "v1.0.1"]],
  ["lacks raft-kv-darwin-x64@1.0.0", { "raft-kv-darwin-x64": "1.0.0" }, ["--tag", "v1.0.0"]],
  ["provenance needs a repository URL", {}, ["--tag", "v1.0.0", "--provenance"]],
  ["cannot tell whether raft-kv@1.0.0 is published", {}, ["--tag", "v1.0.0"]],
])("nothing is uploaded after the error: %s", async (message, optionalDependencies, flags) => {
  const cwd = scratchDirectory();
  const manifest = { name: "raft-kv", version: "1.0.0", optionalDependencies };
  mkdirSync(join(cwd, "package"));
  writeFileSync(join(cwd, "package/package.json"), JSON.stringify(manifest));
  await run("tar", ["-czf", "main.tgz", "package"], { cwd });
  const methods: unknown[] = [];
  const forbidding = createServer((request, response) => {
    methods.push(request.method);
    response.writeHead(403).end("{}");
  });
  await once(forbidding.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void forbidding.close());
  const registry = `http://127.0.0.1:${(forbidding.address() as AddressInfo).port}`;
  const args = ["scripts/release/publish.mjs", cwd, "--registry", registry, ...flags];
  const env = {
    PATH: process.env.PATH,
    [`npm_config_${registry.slice("http:".length)}/:_authToken`]: "test",
  };
  const { code, errors } = await attempt(process.execPath, args, { env, quiet: true });
  expect(errors).toContain(message);
  expect(code).toBe(1);
  expect(methods).not.toContain("PUT");
});

it("on Windows, tools start without their shell wrappers", async () => {
  const program = `
    const { tool } = await import("./scripts/steps.mjs");
    Object.defineProperty(process, "platform", { value: "win32" });
    await tool("tsc", ["--version"]);`;
  // With an empty directory as PATH, the wrapper cannot start on other systems either.
  const options = { env: { PATH: scratchDirectory() }, quiet: true };
  const output = await run(process.execPath, ["--input-type=module", "-e", program], options);
  expect(output).toMatch(/^Version \d/);
});
