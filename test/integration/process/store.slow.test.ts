/** The plain store in scripts, and in a cluster of three processes. */
import { expect, it } from "vitest";
import { sendRequest } from "../admin/support/requests.ts";
import { freeAddresses } from "../node/support/cluster.ts";
import { type Running, scratchDirectory, startCommand } from "./support/programs.ts";

function script(options: object, body: string): Running {
  const source = `import { openStore } from "raft-kv";
    const store = await openStore(${JSON.stringify(options)});
    ${body}`;
  return startCommand(process.execPath, ["--input-type=module", "-e", source]);
}

it("a script exits by itself, silently and with its writes stored", async () => {
  const options = { dataDir: scratchDirectory() };
  for (const [body, output] of [
    ["", ""],
    ['await store.set("n", 1, { ttl: 3_600_000 })', ""],
    ['store.increment("n").then(() => store.increment("n"))', ""],
    ['await store.increment("n"); process.exit()', ""],
    ['store.increment("n"); await store.close(); console.log("closed")', "closed\n"],
    ["for await (const key of store.keys()) console.log(await store.get(key))", "5\n"],
    [
      `for await (const { after } of store.watch({ keys: ["n"], present: true })) {
        console.log(after);
        if (after === undefined) break;
        await store.expire("n", 200);
      }`,
      "5\nundefined\n",
    ],
  ] as const) {
    expect(await script(options, body).ended, body).toMatchObject({ code: 0, output, errors: "" });
  }
});

it("an index build continues after kill -9", async () => {
  const options = { dataDir: scratchDirectory(), policy: { maxShards: 1 } };
  // A build that ends before it has been seen halfway is repeated.
  const building = `
    await store.setMany(Array.from({ length: 20_000 }, (_, n) => [n, { n: -n }]), { retry: 100 });
    for (;;) {
      const built = store.kv.createIndex("store", "n", ["n"]);
      for (let progress = 0; progress < 1; ) {
        if (progress > 0) process.kill(process.pid, "SIGKILL");
        ({ progress } = await store.index("n").status().catch(() => ({ progress: 0 })));
      }
      await built;
      await store.kv.dropIndex("store", "n");
    }`;
  expect(await script(options, building).ended).toMatchObject({ signal: "SIGKILL" });
  const reading = `
    await store.delete(0);
    const keys = [];
    for await (const { key } of store.index("n").entries({ retry: 100 })) keys.push(key);
    console.log(keys.length, keys.every((key, at) => key === 19_999 - at));`;
  expect(await script(options, reading).ended).toMatchObject({ code: 0, output: "19999 true\n" });
});

it("a queue on store.kv keeps the script alive until the store closes", async () => {
  const body = `const { openQueue } = await import("raft-kv/parts");
    const queue = await openQueue("mails", { kv: store.kv });
    queue.work(({ data }) => void store.close().then(() => console.log(data)));
    await store.atomic().enqueue(queue, "sent", { delay: 100 }).commit();`;
  const ended = await script({ dataDir: ":memory:" }, body).ended;
  expect(ended).toMatchObject({ code: 0, output: "sent\n", errors: "" });
});

it("a failed write that is not awaited is an unhandled rejection", async () => {
  const { code, errors } = await script({ dataDir: ":memory:" }, "store.delete({})").ended;
  expect([code, errors]).toEqual([1, expect.stringContaining("INVALID_KEY")]);
});

it("three processes share atomic updates and survive the loss of one", async () => {
  const seeds = await freeAddresses(3);
  // Signal handlers do not keep a process alive, so only the store does.
  const body = `
    const patient = { retry: 100 };
    process.on("SIGTERM", () => store.close());
    process.on("SIGUSR2", async () => {
      console.log("totals", ...(await store.getMany(["added", "swapped"], patient)));
      console.log("created", await store.setIfAbsent("winner", process.pid, patient));
    });
    for (let round = 0; round < 20; round++) {
      await store.increment("added", 1, patient);
      let seen;
      do seen = await store.get("swapped", patient);
      while (!(await store.compareAndSet("swapped", seen, (seen ?? 0) + 1, patient)));
    }
    for await (const { after } of store.watch({ keys: ["swapped"], present: true })) {
      if (after === 60) break;
    }
    console.log("done");`;
  const [admin] = await freeAddresses(1);
  const members = seeds.map((listen, at) => {
    const server = at === 0 ? { admin: { port: Number(admin!.split(":")[1]) } } : {};
    return script({ dataDir: scratchDirectory(), listen, seeds, ...server }, body);
  });
  const lines = (start: string) =>
    Promise.all(members.map((member) => member.line((line) => line.startsWith(start))));
  await lines("done");
  const safety = async () =>
    (await sendRequest(admin!, `/v1/safe-to-stop?node=${seeds[0]}`)).json();
  await expect.poll(safety).toMatchObject({ safe: true });
  members.shift()!.process.kill("SIGKILL");
  for (const member of members) member.process.kill("SIGUSR2");
  expect(await lines("totals")).toEqual(["totals 60 60", "totals 60 60"]);
  expect((await lines("created")).sort()).toEqual(["created false", "created true"]);
  for (const member of members) member.process.kill("SIGTERM");
  for (const member of members) expect((await member.ended).code).toBe(0);
});
