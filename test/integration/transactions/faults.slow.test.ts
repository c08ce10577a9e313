/** Transactions whose coordinator stalls or dies, or whose shards change underneath them. */
import { expect, it } from "vitest";
import type { TestNode } from "../../../ts/tools/testing/index.ts";
import { newClient } from "../clients/members.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { collect, eventually, sleep } from "../node/support/waiting.ts";
import { openBank, PATIENT, stall, startBank, waitUntilUnlocked } from "./bank.ts";

failOnUnhandledErrors();

/** Longer than a read waits for a lock, and too short for a recovery. */
const SLOW_DECISION_MS = 750;

/** Prepares on "bank" and decides on "vault". */
function transfer({ kv }: Pick<TestNode, "kv">) {
  return kv
    .atomic()
    .command("bank", "a", { add: 1 })
    .command("vault", "b", { add: 1 })
    .commit(PATIENT);
}

it("recovery aborts a stalled attempt, and its late decision cannot commit it", async () => {
  const { cluster, node, bank, vault } = await startBank(1);
  const other = await openBank(await newClient([node.address]));
  const decision = stall(node, "decide");
  const transferred = transfer(node);
  await decision.reached;
  expect(await other.command("a", { add: 10 }, PATIENT)).toBe(10);
  decision.resume();
  expect(await transferred).toEqual([11, 1]);
  expect([await bank.query("a", "balance"), await vault.query("b", "balance")]).toEqual([11, 1]);
  await waitUntilUnlocked(cluster);
  expect(await node.fleet.metrics()).toMatch(/transaction_recoveries_total [1-9]/);
});

it("reads, scans and bulk commands wait for a committed intent", async () => {
  const { cluster, node } = await startBank(3, { localReads: true });
  const resolves = cluster.nodes.map((it) => stall(it, "resolve"));
  await transfer(node);
  const bank = await openBank(node);
  const reads = cluster.nodes.map(({ kv }) => kv.query("bank", "a", "balance", PATIENT));
  expect(await Promise.all([...reads, collect(bank.keys())])).toEqual([1, 1, 1, ["a"]]);
  await transfer(node);
  await bank.commandOnAllKeys({ add: 10 }, PATIENT);
  expect(await bank.query("a", "balance")).toBe(12);
  for (const { resume } of resolves) resume();
});

it("intents and commit records survive a restart of the whole cluster", async () => {
  const { cluster, node } = await startBank(1);
  stall(node, "resolve");
  stall(node, "recover");
  await transfer(node);
  await eventually("a stuck lock in status", async () =>
    (await node.fleet.admin.status()).problems.some((it) => it.includes("has locked keys")),
  );
  await cluster.kill(node);
  await cluster.restart(node);
  expect(await node.kv.query("bank", "a", "balance", PATIENT)).toBe(1);
  await waitUntilUnlocked(cluster);
});

it("a decision whose reply is lost is applied once", async () => {
  const { node, bank, vault } = await startBank(1);
  const router = gatewayCoreOf(node).transactionRouter;
  const send = router.send.bind(router);
  let losses = 2;
  router.send = async (group, request, bytes) => {
    const reply = await send(group, request, bytes);
    return request.type === "decide" && losses-- > 0 ? { type: "unknown" } : reply;
  };
  await vault.command("b", { add: 1 });
  const withdrawal = node.kv
    .atomic()
    .command(bank, "a", { add: 1 })
    .command(vault, "b", { add: -1 });
  expect(await withdrawal.commit(PATIENT)).toEqual([1, 0]);
  expect([await bank.query("a", "balance"), await vault.query("b", "balance")]).toEqual([1, 0]);
});

it("transfers continue through splits, merges and the death of a leader", async () => {
  const { cluster } = await startBank(3);
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  const bank = await openBank(client);
  const keys = Array.from({ length: 16 }, (_, at) => `account ${at}`);
  let [isDone, committed] = [false, 0];
  const work = [0, 1, 2, 3].map(async (seed) => {
    for (let at = seed; !isDone; at += 4) {
      const operation = client.kv.atomic();
      for (const step of [0, 3, 7]) operation.command(bank, keys[(at + step) % 16]!, { add: 1 });
      await operation.commit(PATIENT);
      committed++;
    }
  });
  await cluster.split("bank");
  await cluster.merge("bank");
  await cluster.kill(await cluster.leaderOf("bank_0"));
  const before = committed;
  await eventually("further commits", () => committed > before + 20);
  isDone = true;
  await Promise.all(work);
  const balances = await Promise.all(keys.map((key) => bank.query(key, "balance", PATIENT)));
  expect(balances.reduce((sum: number, it) => sum + (it ?? 0), 0)).toBe(3 * committed);
  await waitUntilUnlocked(cluster);
});

it("a client can neither forge a draft nor resolve or recover intents", async () => {
  const { cluster, bank } = await startBank(1);
  const client = await newClient(cluster.nodes.map(({ address }) => address));
  await openBank(client);
  const { transactionRouter: router } = gatewayCoreOf(client);
  const send = router.send.bind(router);
  const replies: unknown[] = [];
  router.send = async (group, request, bytes) => {
    if (request.type !== "decide" || replies.length > 0) return send(group, request, bytes);
    const attempt = [router.self.node, router.self.incarnation, request.request] as const;
    const { home, keys } = request;
    const forged = keys[0]![2]!.slice();
    forged[1]! ^= 1;
    replies.push(
      await send(group, { type: "recover", attempt, home }, 0),
      await send(group, { type: "resolve", attempt, hash: 0, position: 1, isCommitted: true }, 0),
      await send(group, { ...request, participants: [[home[0], 0, 0]] }, 0),
      await send(group, { ...request, keys: [["a", [[true, { length: 0 } as never]]]] }, 0),
      await send(group, { ...request, keys: [[keys[0]![0], [], forged]] }, bytes),
    );
    return replies.at(-1) as never;
  };
  await client.kv.transaction((tx) => tx.command("bank", "a", { add: 1 }));
  expect(replies).toMatchObject([...Array(4).fill({ type: "rejected" }), { type: "retry" }]);
  expect(await bank.query("a", "balance")).toBe(1);
});

it("a snapshot waits for slow transactions, although some key is always locked", async () => {
  const { node, kv, bank, vault } = await startBank(1);
  const router = gatewayCoreOf(node).transactionRouter;
  const send = router.send.bind(router);
  router.send = async (group, request, bytes) => {
    if (request.type === "decide") await sleep(SLOW_DECISION_MS);
    return send(group, request, bytes);
  };
  let isReading = true;
  const keys = ["a", "b", "c"];
  const writers = keys.map(async (key, at) => {
    await sleep((at * SLOW_DECISION_MS) / keys.length);
    while (isReading)
      await kv
        .atomic()
        .command(bank, key, { add: 1 })
        .command(vault, key, { add: 1 })
        .commit(PATIENT);
  });
  try {
    await sleep(SLOW_DECISION_MS);
    const [inBank, inVault] = await kv.snapshot([bank, vault], (view) =>
      Promise.all([bank, vault].map((it) => view.keyspace(it).queryMany(keys, "balance"))),
    );
    expect(inBank).toEqual(inVault);
  } finally {
    isReading = false;
    await Promise.all(writers);
  }
});
