/** A store beside a queue: `kv`, `enqueue`, and the step at which an atomic operation failed. */
import { deepStrictEqual } from "node:assert";
import { expect, it, vi } from "vitest";
import { openStore } from "../../../ts/index.ts";
import { type AddJobCommand, openQueue } from "../../../ts/parts/index.ts";
import { Inbox } from "../../../ts/parts/queue/archive/inbox.ts";
import { FOUR_SHARDS, range } from "../node/listing/support.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually, sleep } from "../node/support/waiting.ts";

it("adds a job exactly if the transaction commits, on the store's own node", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  await expect(openQueue("mails")).rejects.toMatchObject({
    code: "NOT_ACTIVE",
    message: expect.stringContaining("{ kv: store.kv }"),
  });
  const mails = await openQueue<string>("mails", { kv: store.kv });
  const signUp = (mail: string) =>
    store
      .atomic()
      .check("ada", undefined)
      .set("ada", 1)
      .enqueue(mails, mail, { id: mail })
      .commit();
  expect(await signUp("first")).toEqual({ ok: true, results: [true, true, "first"] });
  expect(await signUp("refused")).toEqual({ ok: false });
  const failing = store.transaction(async (tx) => {
    await tx.enqueue(mails, "discarded");
    throw new Error("no");
  });
  await expect(failing).rejects.toThrow("no");
  expect(await store.transaction((tx) => tx.enqueue(mails, "last", { id: "last" }))).toBe("last");

  const foreign = await openQueue("mails", { kv: (await openNode()).kv });
  const mistakes = [
    [["mails", "data"], "INVALID_OPTION"],
    [[mails, "data", { dealy: 1 }], "INVALID_OPTION"],
    [[mails, () => 1], "DATA_CLONE"],
    [[foreign, "data"], "INVALID_ARGUMENT"],
  ] as const;
  for (const [args, code] of mistakes) {
    const operation = store.atomic().set("bob", 1);
    await expect(Reflect.apply(operation.enqueue, operation, args).commit()).rejects.toMatchObject({
      code,
    });
    const running = store.transaction((tx) => Reflect.apply(tx.enqueue, tx, args));
    await expect(running).rejects.toMatchObject({ code });
  }
  expect(await store.get("bob")).toBeUndefined();

  const sent: string[] = [];
  const worker = mails.work(({ data }) => void sent.push(data));
  await eventually("the last job", () => sent.includes("last"));
  await worker.close();
  expect(sent).toEqual(["first", "last"]);
});

it("gives an id to the job that was committed first", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  const mails = await openQueue<string>("mails", { kv: store.kv });
  const other = await openQueue<string>("mails", { kv: store.kv });
  const enqueue = (data: string, id: string) => store.atomic().enqueue(mails, data, { id });
  for (const round of range(0, 10)) {
    const [a, b, c] = [`a${round}`, `b${round}`, `c${round}`];
    await enqueue("first", a).commit();
    expect(await other.add("later", { id: a })).toEqual({ id: a, added: false });
    await enqueue("first", b).commit();
    expect(await mails.addMany([{ data: "later", id: b }])).toEqual([{ id: b, added: false }]);
    const preparedEarlier = enqueue("later", c);
    await enqueue("first", c).commit();
    await preparedEarlier.commit();
  }
  // As from a producer whose clock is behind, this job has the earlier key.
  const withEarlierKey = other.addCommand("later", { id: "d" });
  await enqueue("first", "d").commit();
  await sleep(2);
  await store.kv
    .atomic()
    .command(...withEarlierKey)
    .commit();
  const { jobs } = await mails.list("waiting");
  expect(jobs.map(({ data }) => data)).toEqual(range(0, 31).map(() => "first"));
});

it("gives an id to the first commit, whenever its job was prepared and however many precede it", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  const mails = await openQueue<string>("mails", { kv: store.kv });
  // Only the listing at the end moves jobs.
  using _ = vi
    .spyOn(Inbox.prototype as never as { schedule(): void }, "schedule")
    .mockReturnValue();
  const commit = (...jobs: AddJobCommand[]) => {
    const operation = store.kv.atomic();
    for (const job of jobs) operation.command(...job);
    return operation.commit();
  };
  const later = mails.addCommand("later", { id: "far" });
  const between = range(0, 3).map((at) => mails.addCommand(`${at}`.repeat(600_000)));
  await commit(...between, mails.addCommand("first", { id: "far" }));
  await commit(later);
  let runs = 0;
  await store.transaction(async (tx) => {
    await tx.enqueue(mails, "later", { id: "slow" });
    if (runs++ === 0) await commit(mails.addCommand("first", { id: "slow" }));
  });
  await commit(mails.addCommand("last"));
  const { jobs } = await mails.list("waiting");
  const expected = ["00000", "11111", "22222", "first", "first", "last"];
  expect(jobs.map(({ data }) => data.slice(0, 5))).toEqual(expected);
});

it("does not let an add take the id of a committed job during a restore", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  const mails = await openQueue<string>("mails", { kv: store.kv });
  const [keyspace] = mails.addCommand("never committed");
  // What a restore does first.
  const mark = { type: "put", value: -Date.now() };
  await keyspace.command("restore" as never, mark);
  const operation = store.atomic().enqueue(mails, "first", { id: "a" }).enqueue(mails, "first");
  const committed = await operation.commit();
  const ids = [...((committed.ok ? committed.results : []) as string[]), "free"];
  const added = await mails.addMany(ids.map((id) => ({ id, data: "later" })));
  expect(added.map(({ added }) => added)).toEqual([false, false, true]);
  await mails.skipMissing();
  await mails.list("waiting");
  const jobs = await Promise.all(ids.map((id) => mails.get(id)));
  expect(jobs.map((job) => job?.data)).toEqual(["first", "first", "later"]);
});

it("counts each job once while it moves from its transaction into the queue", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  const mails = await openQueue<number>("mails", { kv: store.kv });
  for (const round of range(1, 21)) {
    const operation = store.atomic();
    for (const job of range(0, 5)) operation.enqueue(mails, job, { id: `${round}-${job}` });
    await operation.commit();
    let isMoved = false;
    const moving = mails.get("none").finally(() => {
      isMoved = true;
    });
    while (!isMoved) expect((await mails.counts()).waiting).toBe(5 * round);
    await moving;
  }
});

it("does not count a transaction's job whose id is taken", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  const mails = await openQueue<string>("mails", { kv: store.kv });
  for (const round of range(1, 11)) {
    const [taken, free] = [`taken-${round}`, `${round}`.padEnd(200, "語")];
    await mails.add("first", { id: taken });
    const operation = store.atomic();
    for (const id of [taken, free, free]) operation.enqueue(mails, "later", { id });
    await operation.commit();
    expect((await mails.counts()).waiting).toBe(2 * round);
  }
  expect((await mails.list("waiting")).jobs).toHaveLength(20);
});

it("names the failed step, also among concurrent operations, and still equals { ok: false }", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: FOUR_SHARDS });
  const failAt = (failing: number) => {
    const operation = store.atomic();
    for (const step of range(0, 9)) {
      if (step % 2 === 0) operation.check(["free", step % 3], step === failing ? 1 : undefined);
      else operation.increment(["count", step % 3], 1, step === failing ? { max: 0 } : {});
    }
    return operation.commit();
  };
  for (const failing of range(0, 9)) expect((await failAt(failing)).step).toBe(failing);
  const results = await Promise.all(range(0, 100).map((at) => failAt(at % 10)));
  expect(results.map(({ step }) => step ?? 9)).toEqual(range(0, 100).map((at) => at % 10));
  expect(results[0]).toStrictEqual({ ok: false });
  deepStrictEqual(results[0], { ok: false });

  const payment = store.kv.atomic().query("store", "a", "get");
  expect((await store.atomic(payment).check("a", 1).commit()).step).toBe(1);
  await expect(payment.commit()).rejects.toMatchObject({ code: "COMMAND_FAILED", step: 1 });
});

it("adds another job with each commit of the same operation, unless the job has an id", async () => {
  await using store = await openStore({ dataDir: ":memory:" });
  const mails = await openQueue("mails", { kv: store.kv });
  const data = { at: new Date(0) };
  const operation = store.atomic().enqueue(mails, data).enqueue(mails, "once", { id: "once" });
  data.at = new Date(1);
  const commits = await Promise.all(range(0, 3).map(() => operation.commit()));
  const { jobs } = await mails.list("waiting");
  const expected = commits.map((it) => [it.ok && it.results[0], { at: new Date(0) }]);
  expect(jobs).toHaveLength(4);
  expect(jobs.map((job) => [job.id, job.data])).toEqual(
    expect.arrayContaining([...expected, ["once", "once"]]),
  );
});

it.each(["remove", "removeDead"] as const)(
  "does not let %s revive a duplicate that a transaction added before",
  async (method) => {
    await using store = await openStore({ dataDir: ":memory:" });
    const mails = await openQueue("mails", { kv: store.kv });
    for (const id of range(0, 10).map((at) => `mail-${at}`)) {
      await mails.add("first", { id });
      if (method === "removeDead") await mails.cancel(id);
      await store.atomic().enqueue(mails, "duplicate", { id }).commit();
      expect(Number(await (method === "remove" ? mails.remove(id) : mails.removeDead()))).toBe(1);
      expect(await mails.get(id)).toBeUndefined();
    }
  },
);
