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
  const shown = await run("show mail job-1");
  expect(JSON.parse(shown.output)).toMatchObject({ state: "dead", data: { to: "ada" } });
  expect(shown.errors).toMatch(/^Error: refused\\u001b\[2J\nsecond line\n +at /);
  expect(await json(run("show mail job-1 --json"))).toHaveProperty("startedAt");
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

test("limits a queue, cancels a job and drains the rest", async () => {
  const { queue, run } = await start(0);
  await queue.addMany([{ data: 0, id: "a" }, { data: 0 }, { data: 0, delay: 60_000 }]);
  expect((await run("limit mail --concurrency 5 --rate 100/60000 -y")).output).toBe(
    "Limits of mail: 5 at a time, 100 per 60 s.\n",
  );
  expect((await run("limit mail --rate none -y")).output).toBe("Limits of mail: 5 at a time.\n");
  expect((await run("status")).output).toMatch(/^mail .* 5 at a time$/m);
  expect((await run("cancel mail a -y")).output).toBe("Cancelled 1 job.\n");
  expect(await json(run("cancel mail a -y --json"), 1)).toEqual({ changed: 0 });
  expect((await run("drain mail")).errors).toContain("pass --yes");
  expect((await run("drain mail -y", READ_TOKEN)).errors).toContain("ACCESS_DENIED");
  expect((await run("drain mail -y")).output).toBe("Removed 2 jobs.\n");
  expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 0, dead: 1 });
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
    ["limit mail", "--concurrency or --rate"],
    ["limit mail --rate 10", "such as 100/60000"],
    ["jobs mail --limit 0", "--limit takes a number"],
  ] as const) {
    const { code, errors } = await run(words);
    expect([code, errors], words).toEqual([2, expect.stringContaining(hint)]);
  }
});
