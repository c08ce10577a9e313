/** The queue view in a real Chromium. */
import { expect, test } from "vitest";
import { openQueue } from "../../../ts/parts/index.ts";
import { queueWithDeadJobs } from "../admin/support/queues.ts";
import { READ_TOKEN, TOKEN } from "../admin/support/requests.ts";
import { startRaftKv } from "../cli/support.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { overflowOf, screenshot, textsOf, useChromium, waitForText } from "./support/chromium.ts";

const QUEUE = "#/keyspaces/mail/queue";
const open = useChromium();

test("retries, removes, pauses and resumes through `raft-kv dashboard`", async () => {
  const node = await openNode({ admin: { port: 0, token: TOKEN } });
  const queue = await queueWithDeadJobs(node, 51);
  const environment = { RAFT_KV_CONNECT: node.fleet.adminAddress!, RAFT_KV_ADMIN_TOKEN: TOKEN };
  const { process: child, ended, line } = startRaftKv(["dashboard"], environment);
  const { page, errors } = await open(await line((text) => text.startsWith("http://")));
  const press = (name: string) => page.getByRole("button", { name, exact: true }).click();
  await waitForText(page, "#queue-list tbody", /^mail\s+running\s+0\s+–\s+0\s+0\s+0\s+0\s+51$/);
  expect(await overflowOf(page)).toEqual([0, 0]);
  await page.click("#queue-list a");
  await waitForText(page, "#jobs-status", /^Page 1: 50 failed jobs/);
  await waitForText(page, "#jobs tbody tr", /^job-0\s.*no such mailbox.*\s\{ to: "ada" \}\s+1\s/);
  expect(await overflowOf(page)).toEqual([0, 0]);

  const colourOf = (id: string) =>
    page.evaluate(`getComputedStyle(document.querySelector("#${id}")).color`);
  expect(await colourOf("remove-dead")).not.toBe(await colourOf("retry-dead"));

  // Emptying the last page returns to the one before it.
  await page.click("#jobs-next");
  await press("Retry job job-50");
  await waitForText(page, "#queue-result", /^Requeued job job-50/);
  await page.click("#jobs-refresh");
  await waitForText(page, "#jobs-status", /^Page 1/);
  await waitForText(page, "#queue-waiting", /^1$/);
  await waitForText(page, "#queue-oldest", /^\d+ m?s$/);

  page.once("dialog", (dialog) => dialog.dismiss());
  await press("Remove all failed");
  page.once("dialog", (dialog) => dialog.accept());
  await press("Remove job job-0");
  await waitForText(page, "#jobs-status", /^Page 1: 49 failed jobs/);
  // The job goes just before the request arrives, so the list cannot know.
  await page.route("**/queue/retry", (route) => queue.remove("job-1").then(() => route.continue()));
  await press("Retry job job-1");
  await waitForText(page, "#queue-result", /^Nothing was changed/);

  await press("Pause");
  await waitForText(page, "#queue-state", /^paused$/);
  expect(await queue.counts()).toMatchObject({ waiting: 1, dead: 48, paused: true });
  page.once("dialog", (dialog) => dialog.accept());
  await press("Retry all failed");
  await waitForText(page, "#jobs-status", /^No failed jobs/);
  await press("Resume");
  await waitForText(page, "#queue-state", /^running$/);
  await page.click("#job-state >> text=Waiting");
  await waitForText(page, "#jobs-status", /^Page 1: 49 waiting jobs/);

  // An empty list fills by itself.
  await page.click("#job-state >> text=Delayed");
  await waitForText(page, "#jobs-status", /^No delayed jobs/);
  await queue.add("later", { delay: 3_600_000 });
  await waitForText(page, "#jobs tbody", /"later"/);

  page.once("dialog", (dialog) => dialog.accept());
  await press("Remove all waiting and delayed");
  await waitForText(page, "#queue-result", /^Removed 50 jobs/);
  await queue.setLimits({ concurrency: 2 });
  await waitForText(page, "#queue-limits", /^Limit: 2 at a time$/);
  await queue.add("hangs", { id: "hung" });
  const worker = queue.work(() => new Promise(() => {}));
  await page.click("#job-state >> text=Active");
  page.once("dialog", (dialog) => dialog.accept());
  await press("Cancel job hung");
  await waitForText(page, "#queue-result", /^Cancelled job hung/);
  await worker.close();
  expect(errors).toEqual([]);
  child.kill("SIGINT");
  await ended;
});

test("an action applies only to the job and state that the operator saw", async () => {
  const node = await openNode();
  const queue = await queueWithDeadJobs(node, 6);
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + QUEUE);
  const button = (name: string) => page.getByRole("button", { name, exact: true });
  const stateOf = async (id: string) => (await queue.get(id))?.state;
  page.on("dialog", (dialog) => void dialog.accept());

  // A second click at the same place, once the first has taken effect.
  const { x, y } = (await button("Retry job job-0").boundingBox())!;
  await page.mouse.click(x + 5, y + 5);
  await waitForText(page, "#queue-result", /^Requeued job job-0/);
  await waitForText(page, "#queue-dead", /^5$/);
  await page.mouse.click(x + 5, y + 5);
  expect(await button("Retry job job-0").boundingBox()).toMatchObject({ x, y });
  await screenshot(page, "retried");

  // Another process retries the job while the request is in flight.
  await page.route("**/queue/remove", (route) => queue.retry("job-1").then(() => route.continue()));
  await button("Remove job job-1").click();
  await waitForText(page, "#queue-result", /^Nothing was changed: job job-1 .* no longer failed/);
  expect([await stateOf("job-1"), (await queue.counts()).dead]).toEqual(["waiting", 4]);

  // A job that fails again can be acted on without Refresh.
  const worker = queue.work(() => Promise.reject(new Error("failed again")));
  await waitForText(page, "#jobs tbody tr:not(.spent)", /^job-0\s.*failed again/);
  await waitForText(page, "#jobs-status", /^Page 1: 6 failed jobs\.$/);
  await worker.close();

  // An action that is confirmed during another runs after it.
  let resolve = () => {};
  const isConfirmed = new Promise<void>((it) => (resolve = it));
  await page.route("**/queue/retry", (route) => isConfirmed.then(() => route.continue()));
  await button("Retry job job-2").click();
  await button("Remove all failed").click();
  resolve();
  await waitForText(page, "#queue-result", /^Removed 5 jobs/);
  expect(await queue.counts()).toMatchObject({ waiting: 1, dead: 0 });
  expect(errors).toEqual([]);
});

test("the state and page of the job list survive a reload and the Back button", async () => {
  const node = await openNode();
  const queue = await openQueue("mail", { kv: node.kv });
  await queue.addMany(Array.from({ length: 60 }, (_, data) => ({ data })));
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + QUEUE);
  await page.click("#job-state >> text=Waiting");
  await page.click("#jobs-next");
  await waitForText(page, "#jobs-status", /^Page 2: 10 waiting jobs/);
  await page.reload();
  await waitForText(page, "#jobs-status", /^Page 2: 10 waiting jobs/);
  await page.click("#overview-link");
  await page.goBack();
  await waitForText(page, "#jobs-status", /^Page 2: 10 waiting jobs/);
  expect(await page.isChecked("#job-state [value=waiting]")).toBe(true);
  await page.click("#jobs-previous");
  await waitForText(page, "#jobs-status", /^Page 1: 50 waiting jobs/);
  expect(errors).toEqual([]);
});

test("shows a job's error and data as text, also on a phone", async () => {
  const node = await openNode();
  const markup = "<img src=x><b>bold</b>";
  const data = { markup, large: "x".repeat(20_000) };
  await queueWithDeadJobs(node, 1, { data, error: `${markup}\u202e\nsecond line` });
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + QUEUE, 390, 844);
  await page.getByRole("button", { name: "job-0", exact: true }).click();
  await waitForText(page, "#detail .caption", /truncated/);
  const [error, shown] = await textsOf(page, "#detail pre");
  expect(error).toContain(`${markup}\\u202e\nsecond line\n    at `);
  expect(shown).toContain(`markup: "${markup}"`);
  expect(await page.locator("body img, #jobs b, #detail b").count()).toBe(0);
  expect((await overflowOf(page))[0]).toBe(0);
  expect(errors).toEqual([]);
});

test("shows the last attempt of a job that waits for a retry, and cancels it", async () => {
  const node = await openNode();
  const queue = await openQueue<string>("mail", { kv: node.kv });
  await queue.add("fails", { id: "again", backoff: 3_600_000 });
  await queue.add("hangs", { id: "hung" });
  const worker = queue.work(async ({ data, updateProgress }) => {
    await updateProgress({ step: "<b>send</b>" });
    if (data === "hangs") await new Promise(() => {});
    const error = new Error("not sent", { cause: new TypeError("<img src=x>") });
    error.stack += "\n    at frame (file.js:1:1)".repeat(1_000);
    throw error;
  });
  await eventually("the second job", async () => (await queue.get("hung"))?.progress !== undefined);
  const { url } = await node.fleet.dashboard({ port: 0, data: true });
  const { page, errors } = await open(url + QUEUE);
  await page.click("#job-state >> text=Active");
  await waitForText(page, "#jobs tbody", /^hung\s+\{ step: "<b>send<\/b>" \}\s+"hangs"/);
  await page.click("#job-state >> text=Completed");
  await waitForText(page, "#jobs-status", /^No completed jobs.*keepResult/);

  await page.click("#job-state >> text=Delayed");
  await page.getByRole("button", { name: "again", exact: true }).click();
  await waitForText(page, "#detail .facts", /^State\s+delayed[\s\S]*Last started[\s\S]*Due/);
  const titles = await textsOf(page, "#detail h3");
  expect(titles).toEqual(["Last error", "Caused by", "Last progress", "Data"]);
  expect((await textsOf(page, "#detail pre"))[1]).toMatch(/^TypeError: <img src=x>\n {4}at /);
  // The cause is in view without scrolling.
  expect((await page.locator("#detail pre").nth(1).boundingBox())?.y).toBeLessThan(500);
  await page.click("#detail-close");

  const prompt = page.waitForEvent("dialog").then(async (dialog) => {
    await dialog.accept();
    return dialog.message();
  });
  await page.getByRole("button", { name: "Cancel job again" }).click();
  expect(await prompt).toMatch(/^Stop job again of mail\?/);
  await waitForText(page, "#queue-result", /^Cancelled job again/);
  await page.click("#job-state >> text=Failed");
  await page.getByRole("button", { name: "again", exact: true }).click();
  await waitForText(page, "#detail pre", /^JobCancelledError/);
  expect((await textsOf(page, "#detail h3")).slice(1, 3)).toEqual(["Last failure", "Caused by"]);
  expect(errors).toEqual([]);
  await queue.cancel("hung");
  await worker.close();
});

test("the read-only token shows counts, and needs another token for jobs and actions", async () => {
  const node = await openNode({ admin: { port: 0, token: TOKEN, readToken: READ_TOKEN } });
  const queue = await queueWithDeadJobs(node, 1);
  // A link to a page survives the prompt for the token.
  const { page } = await open(`http://${node.fleet.adminAddress}/dashboard${QUEUE}`);
  await page.fill("#token-text", READ_TOKEN);
  await page.press("#token-text", "Enter");
  await waitForText(page, "#queue-dead", /^1$/);
  await waitForText(page, "#unlock-problem", /requires the admin token/);
  const refusal = page.waitForResponse((response) => response.url().endsWith("/pause"));
  await page.click("#queue-pause");
  expect((await refusal).status()).toBe(401);
  await waitForText(page, "#queue-result", /^Nothing was changed/);
  expect(await page.content()).not.toContain("no such mailbox");
  await page.fill("#unlock-text", TOKEN);
  await page.press("#unlock-text", "Enter");
  await waitForText(page, "#jobs tbody", /no such mailbox/);
  expect(await queue.counts()).toMatchObject({ paused: false });
});

test("the result of an action disappears once it is no longer true", async () => {
  const node = await openNode();
  const queue = await queueWithDeadJobs(node, 1);
  const { page } = await open((await node.fleet.dashboard({ port: 0, data: true })).url + QUEUE);
  const result = () => page.textContent("#queue-result");
  await page.click("#queue-pause");
  await waitForText(page, "#queue-result", /^Paused/);
  await queue.resume();
  await waitForText(page, "#queue-state", /^running$/);
  expect(await result()).toBe("");

  await page.route("**/queue/pause", (route) => route.abort());
  await page.click("#queue-pause");
  await waitForText(page, "#queue-result", /not responding/);
  await queue.pause();
  await waitForText(page, "#queue-state", /^paused$/);
  expect(await result()).toBe("");
});
