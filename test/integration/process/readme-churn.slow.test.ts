/**
 * The manual's three-process service under an autoscaler, with default options. `npm run test:long`
 * runs 20 short-lived instances; `RAFT_KV_TEST_INSTANCES` sets the number.
 */
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, it } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import { sleep } from "../node/support/waiting.ts";
import { type Running, scratchDirectory, startCommand } from "./support/programs.ts";

const ROOT = fileURLToPath(new URL("../../../", import.meta.url));
const INSTANCES = Number(process.env.RAFT_KV_TEST_INSTANCES ?? 4);
const WAVE = 4;
/** Long enough for several rounds of balancing. */
const LIFETIME_MS = 4_000;

/** Appended to the service: each line of input counts a visit. A failed call ends the process. */
const COUNT_ON_REQUEST = `
for await (const id of (await import("node:readline")).createInterface(process.stdin)) {
  console.log(id, await visits.command("home", 1));
}`;

/** Writes `disk.mjs`, the service with these seeds, and `memory.mjs`, the same without a disk. */
function install(seeds: readonly string[]): string {
  const page = readFileSync(join(ROOT, "docs/operations/cluster.md"), "utf8");
  const program = /```js\n(\/\/ service\.mjs\n.*?)```/s.exec(page)?.[1] ?? "";
  const unused = [...seeds];
  const disk = program.replace(/127\.0\.0\.1:\d+/g, () => unused.shift()!) + COUNT_ON_REQUEST;
  const memory = disk.replace(/dataDir: `.*?`/, 'dataDir: ":memory:"');
  expect(memory).not.toBe(disk);
  const directory = scratchDirectory();
  mkdirSync(join(directory, "node_modules"));
  symlinkSync(ROOT, join(directory, "node_modules/raft-kv"));
  writeFileSync(join(directory, "disk.mjs"), disk);
  writeFileSync(join(directory, "memory.mjs"), memory);
  return directory;
}

it(`the documented service loses no writes while ${INSTANCES} instances join and are killed`, async () => {
  const seeds = await freeAddresses(3);
  const directory = install(seeds);
  const counts: number[] = [];
  const record = async (service: Running, id: string) => {
    const line = await service.line((text) => text.startsWith(`${id} `));
    counts.push(Number(line.slice(id.length)));
  };
  const start = async (...args: string[]) => {
    const service = startCommand(process.execPath, args, {}, directory);
    await record(service, "visit");
    return service;
  };
  const stable = await Promise.all(seeds.map((seed, at) => start("disk.mjs", `zone${at}`, seed)));
  const visit = async (services: readonly Running[]) => {
    const id = `request${counts.length}`;
    for (const service of services) service.send(id);
    await Promise.all(services.map((service) => record(service, id)));
  };

  for (let first = 0; first < INSTANCES; first += WAVE) {
    const starting = Array.from({ length: WAVE }, (_, at) =>
      start(at % 2 === 0 ? "disk.mjs" : "memory.mjs", `extra${first + at}`, "127.0.0.1:0"),
    );
    const [instances] = await Promise.all([Promise.all(starting), visit(stable)]);
    for (const end = performance.now() + LIFETIME_MS; performance.now() < end; await sleep(100)) {
      await visit([...stable, ...instances]);
    }
    for (const instance of instances) instance.process.kill("SIGKILL");
    await Promise.all(instances.map(({ ended }) => ended));
    await visit(stable);
  }
  // A lost write would repeat a count, and one applied twice would skip a count.
  expect(counts.sort((a, b) => a - b)).toEqual(counts.map((_, at) => at + 1));
});
