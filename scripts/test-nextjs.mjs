/**
 * Tests the documented Next.js cache setup on three processes, killing each in turn. All must serve
 * the same cached content until any of them revalidates it. Part of `npm run test:long`.
 */
import { once } from "node:events";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { inProject, NEXT, NEXT_ENV, NEXT_PACKAGES, startNext } from "./projects.mjs";
import { ROOT, run, ScriptError, script } from "./steps.mjs";

/** Each path renders a new unique token on a cache miss. */
const PATHS = ["/pages/lamps", "/component", "/data"];
const MADE = /made [0-9a-f-]{36}/;
/** These are prerendered from a file that is deleted after the build. */
const PRERENDERED = ["/notes", "/notes.txt", "/manual"];
const BUILT = `made ${crypto.randomUUID()}`;
/** The time allowed for convergence. Requests bypass the cache while there is no leader. */
const SETTLING_S_MAX = 60;

/** @param {string} project */
function writeSettings(project) {
  const page = readFileSync(join(ROOT, "docs/recipes/nextjs.md"), "utf8");
  const [, files = ""] = /```js\n(\/\/ instrumentation\.js.*?)```/s.exec(page) ?? [];
  for (const text of files.split(/^\/\/ (?=[\w.-]+\.m?js)/m).slice(1)) {
    const own = `// ${text}`
      .replace('"./data"', '"./data-" + process.env.ZONE')
      .replace("module.exports = {", "$& cacheComponents: true,");
    writeFileSync(join(project, text.split(/[:\n]/, 1)[0] ?? ""), own);
  }
}

async function freeAddresses() {
  const servers = [0, 1, 2].map(() => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => Object(server.address()).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports.map((port) => `127.0.0.1:${port}`);
}

/** @param {string} url */
async function madeAt(url) {
  const response = await fetch(url);
  const [made] = MADE.exec(await response.text()) ?? [];
  if (!response.ok || made === undefined)
    throw new ScriptError(`${url} returned ${response.status}`);
  return made;
}

/**
 * Waits until all servers return the same token for `path`, and returns it.
 * @param {readonly string[]} urls
 * @param {string} path
 */
async function agreed(urls, path) {
  for (let left = SETTLING_S_MAX; left > 0; left--) {
    const all = new Set();
    for (const url of [...urls, ...urls]) all.add(await madeAt(url + path));
    if (all.size === 1) return [...all].join();
    await sleep(1_000);
  }
  throw new ScriptError(`the processes return different content for ${path}`);
}

/**
 * Revalidates on the first server, and checks that no server returns stale content.
 * @param {string} when
 * @param {readonly string[]} urls
 */
async function check(when, urls) {
  for (const url of urls.flatMap((origin) => PRERENDERED.map((path) => origin + path))) {
    if ((await madeAt(url)) !== BUILT) throw new ScriptError(`${when}: ${url} is not the build's`);
  }
  const before = await Promise.all(PATHS.map((path) => agreed(urls, path)));
  await fetch(`${urls[0]}/revalidate`, { method: "POST" });
  // Next.js responds before it has notified its cache handlers.
  await sleep(1_000);
  for (const [at, path] of PATHS.entries()) {
    for (const url of urls.toReversed()) {
      if ((await madeAt(url + path)) === before[at])
        throw new ScriptError(`${when}: ${url}${path} is stale after revalidation`);
    }
    await agreed(urls, path);
  }
  console.log(`ok    ${when}`);
}

/** @param {string} project */
async function tryCaches(project) {
  writeSettings(project);
  writeFileSync(join(project, "notes.txt"), BUILT);
  await run(process.execPath, [NEXT, "build"], { cwd: project, env: NEXT_ENV, quiet: true });
  rmSync(join(project, "notes.txt"));
  const addresses = await freeAddresses();
  /** @type {Map<string, Awaited<ReturnType<typeof startNext>>>} */
  const servers = new Map();
  /** @param {string} address */
  const start = async (address) => {
    const zone = `${addresses.indexOf(address)}`;
    const env = { ZONE: zone, RAFT_KV_LISTEN: address, RAFT_KV_SEEDS: addresses.join() };
    servers.set(address, await startNext(project, [NEXT, "start", "--hostname", "127.0.0.1"], env));
  };
  const urls = () => Array.from(servers.values(), ({ url }) => url);
  try {
    for (const address of addresses) await start(address);
    await check("three processes", urls());
    for (const address of addresses) {
      await servers.get(address)?.kill();
      servers.delete(address);
      await check(`without ${address}`, urls());
      await start(address);
      await check(`with ${address} again`, urls());
    }
  } finally {
    await Promise.all(Array.from(servers.values(), ({ kill }) => kill()));
  }
}

await script(() => inProject(join(ROOT, "test/repo/nextjs"), NEXT_PACKAGES, tryCaches));
