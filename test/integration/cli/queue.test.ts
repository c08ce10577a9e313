/** `raft-kv queue` against a real node. */
import { expect, test } from "vitest";
import { queueWithDeadJobs } from "../admin/support/queues.ts";
import { READ_TOKEN, TOKEN } from "../admin/support/requests.ts";
import { openNode } from "../node/support/nodes.ts";
import { json, raftKv } from "./support.ts";

async function start(jobs: number) {
  const node = await openNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  const queue = await queueWithDeadJobs(node, jobs, { error: "refused\u001b[2J\nsecond line" });
  const run = (words: string, token = TOKEN) =>
    raftKv(["queue", ...words.split(" ")], {
      RAFT_KV_CONNECT: node.fleet.adminAddress!,
      RAFT_KV_ADMIN_TOKEN: token,
    });
  return { queue, run };
}

test("shows counts and jobs as tables and as JSON", async () => {
  const { run } = await start(3);
  expect((await run("status", READ_TOKEN)).output).toMatch(/^mail +running +0 +0 +0 +3 +-$/m);
  expect(await json(run("status mail --json"))).toMatchObject([{ status: { dead: 3 } }]);
  const { output, errors } = await run("jobs mail --limit 2");
  expect(output).toMatch(/^job-0 +1 +\S+Z .*refused\\u001b\[2J\\nsecond line.*\{"to":"ada"\}$/m);
  expect(output.trimEnd().split("\n")).toHaveLength(3);
  expect(errors).toContain("raise --limit");
  expect(await json(run("jobs mail --state failed --json"))).toHaveLength(3);
  expect(await json(run("show mail job-1"))).toMatchObject({ state: "dead", data: { to: "ada" } });
  expect(await run("show mail other")).toMatchObject({ code: 1, output: "" });
  expect((await run("jobs mail", READ_TOKEN)).errors).toContain("ACCESS_DENIED");
});

test("retries, removes, pauses and resumes after confirmation", async () => {
  const { queue, run } = await start(4);
  for (const words of ["remove mail --all-dead", "pause mail"]) {
    expect((await run(words)).errors).toContain("pass --yes");
  }
  expect(await run("retry mail job-0 -y")).toMatchObject({ code: 0, output: "Requeued 1 job.\n" });
  expect(await json(run("retry mail job-0 -y --json"), 1)).toEqual({ changed: 0 });
  expect(await json(run("remove mail job-1 -y --json"))).toEqual({ changed: 1 });
  expect((await run("pause mail -y")).output).toBe("mail is paused.\n");
  expect(await queue.counts()).toMatchObject({ waiting: 1, dead: 2, paused: true });
  expect((await run("remove mail --all-dead -y")).output).toBe("Removed 2 jobs.\n");
  expect(await json(run("resume mail -y --json"))).toEqual({ paused: false });
  expect(await queue.counts()).toMatchObject({ waiting: 1, dead: 0, paused: false });
});

test("rejects invalid usage before it contacts the node", async () => {
  const { run } = await start(1);
  for (const [words, hint] of [
    ["pasue mail", "Did you mean pause?"],
    ["pause", "QUEUE is missing"],
    ["pause mail job-0", "unexpected argument job-0"],
    ["remove mail", "either an ID or --all-dead"],
    ["remove mail job-0 --all-dead", "either an ID or --all-dead"],
    ["remove mail --all-dead --state waiting", "--state does not apply"],
    ["jobs mail --state lost", "--state takes one of"],
    ["jobs mail --limit 0", "--limit takes a number"],
  ] as const) {
    const { code, errors } = await run(words);
    expect([code, errors], words).toEqual([2, expect.stringContaining(hint)]);
  }
});
