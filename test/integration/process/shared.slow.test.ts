/** Real processes that share one data directory. */
import { chmodSync, statSync } from "node:fs";
import { expect, test } from "vitest";
import { freeAddresses } from "../node/support/cluster.ts";
import { run, scratchDirectory, start } from "./support/programs.ts";

type Progress = Record<"written" | "watched" | "hookCalls", number>;
type Process = ReturnType<typeof startProcess>;

function startProcess(environment: Record<string, string>) {
  const child = start("shared.mjs", [], environment);
  let requests = 0;
  const ask = async <T>(command: string): Promise<T> => {
    const prefix = `${++requests} `;
    child.send(prefix + command);
    return JSON.parse((await child.line((line) => line.startsWith(prefix))).slice(prefix.length));
  };
  return { ...child, ask, progress: () => ask<Progress>("progress") };
}

async function expectWrites({ progress }: Process): Promise<void> {
  const { written } = await progress();
  await expect.poll(async () => (await progress()).written).toBeGreaterThan(written + 30);
}

async function expectExactlyOnce({ ask }: Process): Promise<void> {
  const results = await ask<number[]>("finish");
  expect(results).toEqual(results.map((_, at) => at + 1));
  await expect.poll(async () => (await ask<number[]>("watched")).at(-1)).toBe(results.length);
  expect(await ask("watched")).toEqual(results);
}

test.each(["is killed", "exits"])("calls and watches survive when the member %s", async (how) => {
  const environment = { RAFT_KV_DATA_DIR: scratchDirectory() };
  const first = startProcess(environment);
  expect(await first.ask("member")).toBe(first.process.pid);
  const others = [startProcess(environment), startProcess(environment)] as const;
  for (const other of others) await other.ask("write");
  await Promise.all(others.map(expectWrites));

  if (how === "exits") first.process.stdin?.end();
  else first.process.kill("SIGKILL");
  expect(await first.ended).toMatchObject({ code: how === "exits" ? 0 : null, errors: "" });

  await Promise.all(others.map(expectWrites));
  await Promise.all(others.map(expectExactlyOnce));
  const member = await others[0].ask("member");
  for (const { process, progress } of others)
    expect((await progress()).hookCalls > 0).toBe(process.pid === member);
});

test("a shared node keeps its place in a cluster through a takeover", async () => {
  const addresses = await freeAddresses(2);
  const machines = addresses.map((address) => ({
    RAFT_KV_DATA_DIR: scratchDirectory(),
    RAFT_KV_LISTEN: address,
    RAFT_KV_ADVERTISE: address,
    RAFT_KV_SEEDS: addresses.join(),
    RAFT_KV_SECRET: "the-secret-of-this-test",
  }));
  const members = machines.map(startProcess);
  await Promise.all(members.map(({ ask }) => ask("member")));
  const others = machines.map(startProcess);
  for (const other of others) await other.ask("write");
  const nodes = await others[0]?.ask("nodes");
  expect(nodes).toHaveLength(2);

  for (const member of members) {
    await Promise.all(others.map(expectWrites));
    member.process.kill("SIGKILL");
    await member.ended;
  }
  await Promise.all(others.map(expectWrites));
  await Promise.all(others.map(expectExactlyOnce));
  expect(await others[1]?.ask("nodes")).toEqual(nodes);
});

test.skipIf(process.platform === "win32")(
  "a shared directory is closed to other users",
  async () => {
    const dataDir = scratchDirectory();
    chmodSync(dataDir, 0o777);
    await startProcess({ RAFT_KV_DATA_DIR: dataDir }).ask("member");
    expect(statSync(dataDir).mode & 0o777).toBe(0o700);
  },
);

test("node:cluster workers share a store", async () => {
  const output = await run("shared-workers.mjs", [scratchDirectory()]);
  expect(Math.max(...output.trim().split("\n").map(Number))).toBe(150);
});
