/** The dashboard in a real Chromium, while the processes of a cluster are killed and restarted. */
import { hostname } from "node:os";
import type { Page } from "playwright-core";
import { expect, test } from "vitest";
import { shortName } from "../../../ts/admin/format.ts";
import { openStore } from "../../../ts/index.ts";
import { openCounters, openQueue } from "../../../ts/parts/index.ts";
import { TOKEN } from "../admin/support/requests.ts";
import { type Server, serve } from "../cli/servers.ts";
import { json, raftKv, startRaftKv } from "../cli/support.ts";
import { newClient } from "../clients/members.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { eventually } from "../node/support/waiting.ts";
import { scratchDirectory } from "../process/support/programs.ts";
import { overflowOf, screenshot, textsOf, useChromium, waitForText } from "./support/chromium.ts";

const ENVIRONMENT = { RAFT_KV_ADMIN_TOKEN: TOKEN };
const open = useChromium();

interface Member extends Server {
  readonly args: readonly string[];
  restart(): Promise<Member>;
}

/** Three `serve` processes with three keyspaces, each on all of them. */
async function startServers(flags: readonly string[] = []) {
  const addresses = await freeAddresses(6);
  const seeds = addresses.slice(0, 3);
  const start = async (args: readonly string[]): Promise<Member> => ({
    ...(await serve(args, ENVIRONMENT)),
    args,
    restart: () => start(args),
  });
  const members = await Promise.all(
    seeds.map((listen, at) =>
      start([
        ...["--data", scratchDirectory(), "--listen", listen, "--seeds", seeds.join()],
        ...["--admin", addresses[3 + at]!, "--zone", `zone-${at}`, ...flags],
      ]),
    ),
  );
  const { kv } = await newClient(seeds);
  const store = await openStore({ kv });
  await store.setMany(Array.from({ length: 100 }, (_, at) => [at, "x".repeat(1_000)] as const));
  await (await openQueue("mail", { kv })).add("job");
  await openCounters("visits", { kv });
  const cli = (...args: string[]) =>
    json(raftKv([...args, "--json", "--connect", members[0]!.admin], ENVIRONMENT));
  await eventually("three voters in each group", async () => {
    const groups = (await cli("groups")) as { members: string[]; state: string }[];
    return groups.every((group) => group.members.length === 3 && group.state === "ok");
  });
  return { members: members as [Member, Member, Member], store, cli, seeds };
}

function linkTo({ admin }: Server, route = ""): string {
  return `http://${admin}/dashboard#token=${TOKEN}${route}`;
}

async function kill({ process: child, ended }: Server): Promise<void> {
  child.kill("SIGKILL");
  await ended;
}

test("nothing is shown as healthy once the page's member is frozen or dead", async () => {
  const { members } = await startServers();
  const [serving, other] = members;
  const { page, errors } = await open(linkTo(serving));
  const name = `${shortName(serving.node)} \\(${hostname()}\\)`;
  await waitForText(page, "#health", /^healthy$/);
  await waitForText(page, "#queue-list tbody", /running/);
  await screenshot(page, "healthy");
  expect(errors).toEqual([]);

  serving.process.kill("SIGSTOP");
  await waitForText(page, "#connection", new RegExp(`${name} stopped sending updates`));
  expect(await textsOf(page, "#health")).toEqual(["health unknown"]);
  serving.process.kill("SIGCONT");
  await waitForText(page, "#health", /^healthy$/);

  await kill(serving);
  await waitForText(page, "#connection", new RegExp(`${name} is not responding`));
  expect(await textsOf(page, "#health")).toEqual(["health unknown"]);
  expect(await textsOf(page, ".node .health")).toEqual(Array(3).fill("unknown"));
  expect((await textsOf(page, "#tiles .value")).join()).not.toMatch(/\d/);
  await screenshot(page, "member-dead");
  for (const route of ["", "groups", "keyspaces/store", "keyspaces/mail/queue"]) {
    await page.evaluate(`location.hash = "#/${route}"`);
    await waitForText(page, "#content", /unknown/);
    expect(await textsOf(page, ".state.good"), route).toEqual([]);
  }

  await page.evaluate(`location.hash = "#/clients"`);
  await waitForText(page, "#clients-count", /^unknown/);
  expect(await textsOf(page, "#clients-table, #clients-badge")).toEqual([]);

  // The restarted member has never heard from the dead one.
  await kill(other);
  await serving.restart();
  await page.click("#health");
  const dead = `${shortName(other.node)} \\(${hostname()}\\) has been unreachable since \\d\\d:`;
  await waitForText(page, "#problems", new RegExp(dead));
  expect(await textsOf(page, ".node .host")).toEqual(Array(3).fill(hostname()));
  await screenshot(page, "restarted");
}, 240_000);

test("without a quorum, shards have no leader and their figures are unknown", async () => {
  const { members, store } = await startServers();
  const [serving, ...others] = members;
  const { page } = await open(linkTo(serving, "#/keyspaces/store"));
  const load = setInterval(() => void store.increment("load").catch(() => undefined), 20);
  try {
    await waitForText(page, "#single-tiles .value", /^[1-9]/);
    await waitForText(page, ".charts tbody", /^store_0\s+100 %\s+101\s+\d+ KiB\s.*serving/s);
    await screenshot(page, "store");
    await Promise.all(others.map(kill));
    await waitForText(page, ".charts tbody", /^store_0\s+100 %(\s+–){4}\s+no leader\s+–$/);
  } finally {
    clearInterval(load);
  }
  await waitForText(page, "#keyspace-meta", /1 without a leader, keys and load unknown$/);
  expect((await textsOf(page, "#single-tiles .value")).join()).not.toMatch(/\d/);
  expect((await textsOf(page, "#replicas tbody")).join()).not.toContain("leader");
  await screenshot(page, "no-quorum-store");

  await page.click("#health");
  await waitForText(page, "#queue-list tbody", /^mail\s+unavailable/);
  // Two nodes and five groups.
  await waitForText(page, "#problems", /(unreachable since.*){2}(has no leader.*){5}/s);
  // All problems are listed, at the top of the page.
  const [chip, problems] = await page.evaluate<[string, number]>(`[
    document.querySelector("#health").innerText, document.querySelectorAll("#problems li").length]`);
  expect([chip, problems > 6]).toEqual([`${problems} problems`, true]);
  expect((await overflowOf(page))[0]).toBe(0);
  await screenshot(page, "no-quorum");
  await page.setViewportSize({ width: 390, height: 844 });
  expect((await page.locator("#problems").boundingBox())?.y).toBeLessThan(300);
  expect((await overflowOf(page))[0]).toBe(0);
  await screenshot(page, "no-quorum-phone");
}, 240_000);

test("the first viewer sees earlier failures, and why each leader has moved", async () => {
  const { members, cli } = await startServers();
  const [serving, second, third] = members;
  await cli("transfer-leader", "--yes", "store_0", third.node);
  await cli("transfer-leader", "--yes", "store_0", second.node);
  await kill(second);
  const link = linkTo(serving);
  await eventually("the failover", async () => {
    const groups = (await cli("groups")) as { leader: string | null }[];
    return groups.every(({ leader }) => leader !== null && leader !== second.node);
  });
  const { page } = await open(link);
  const lost = `${shortName(second.node)} \\(${hostname()}\\)`;
  await waitForText(page, "#events", new RegExp(`Unreachable ${lost} is unreachable`));
  await page.goto(`${link}#/keyspaces/store`);
  const moves = `failover, because ${lost} is unreachable[^]*led by ${lost}: an operator chose`;
  await waitForText(page, "#decisions", new RegExp(moves));
  await screenshot(page, "leader-moves");

  await page.goto(link);
  await kill(third);
  await waitForText(page, "#events", /No quorum A majority of the cluster is unreachable/);
  await second.restart();
  await waitForText(page, "#events", new RegExp(`Reachable ${lost} is reachable again`));
  await waitForText(page, "#events", /Quorum A majority of the cluster is reachable again/);
  await screenshot(page, "events");
}, 240_000);

const SIZES = [
  [1920, 1000],
  [1536, 730],
  [1366, 657],
  [1280, 570],
  [1024, 700],
  [390, 844],
  [320, 640],
] as const;

/** Checks that each list of the overview shows a row, and that nothing overlaps or is too wide. */
async function checkSizes(page: Page, name: string): Promise<void> {
  for (const [width, height] of SIZES) {
    await page.setViewportSize({ width, height });
    await screenshot(page, `${name}-${width}`);
    const boxOf = async (selector: string) => (await page.locator(selector).boundingBox())!;
    const footer = await boxOf("#footer");
    for (const id of ["keyspace-list", "queue-list", "restore-points", "nodes-box", "events-box"]) {
      const { y, height } = await boxOf(`#${id}`);
      expect(height, `${id} at ${width}`).toBeGreaterThan(50);
      expect(y + height, `${id} at ${width}`).toBeLessThan(footer.y + 1);
    }
    expect((await overflowOf(page))[0], `at ${width}`).toBe(0);
  }
}

test("every card is reachable at any size, and an outage says what it waits for", async () => {
  const { members, seeds } = await startServers(["--backup-to", scratchDirectory()]);
  const [serving, second, third] = members;
  const { kv } = await newClient(seeds);
  const queue = await openQueue("reports", { kv });
  await queue.add({ to: "ada" }, { attempts: 1, id: "a-job-with-a-long-id" });
  const worker = queue.work(() => Promise.reject(new Error("no such mailbox")));
  const { page } = await open(linkTo(serving));
  await waitForText(page, "#points-state", /^last point/);
  await waitForText(page, "#queue-list tbody", /reports.*1$/s);
  await worker.close();
  await checkSizes(page, "overview");
  await page.click("#queue-list >> text=reports");
  await waitForText(page, "#jobs-status", /1 failed job/);
  await screenshot(page, "queue-320");
  expect((await overflowOf(page))[0]).toBe(0);
  await page.setViewportSize({ width: 1366, height: 657 });
  await screenshot(page, "queue-1366");
  await page.click("#health");

  await kill(third);
  await waitForText(page, "#problems", /unreachable/);
  await checkSizes(page, "member-down");
  await kill(second);
  await waitForText(page, "#points-state", /^failing/);
  await waitForText(page, "#points-failure", /until a majority of the cluster is reachable/);

  await kill(serving);
  const alone = startRaftKv(["serve", ...serving.args], ENVIRONMENT);
  const waiting = new RegExp(
    `majority of its cluster, and has no answer from ${seeds[1]}, ${seeds[2]}\\)`,
  );
  await waitForText(page, "#connection", waiting);
  await page.setViewportSize({ width: 1366, height: 657 });
  await page.reload();
  await waitForText(page, "#no-node", waiting);
  await screenshot(page, "waiting");
  const proxy = startRaftKv(["dashboard", "--connect", serving.admin], ENVIRONMENT);
  await page.goto(await proxy.line((text) => text.startsWith("http://")));
  await waitForText(page, "#no-node", waiting);
  for (const { process: child } of [alone, proxy]) child.kill("SIGKILL");
}, 240_000);
