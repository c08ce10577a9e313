/** `tx.at`: a model's functions as methods inside a transaction. */
import { afterAll, beforeAll, describe, expect, expectTypeOf, it } from "vitest";
import {
  connect,
  defineModel,
  openStore,
  type RaftKVFunctions,
  type Transaction,
} from "../../../ts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { counterModule } from "../node/support/modules.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";

failOnUnhandledErrors();

const Wallet = defineModel({
  initial: (_key: [tenant: string, name: string]) => ({ cents: 0 }),
  commands: {
    add(wallet, cents: number) {
      if (wallet.cents + cents < 0) throw new Error("insufficient funds");
      wallet.cents += cents;
      return wallet.cents;
    },
    double: (wallet) => (wallet.cents *= 2),
  },
  queries: { cents: (wallet) => wallet.cents },
});

const open = ({ kv }: { kv: RaftKVFunctions }) =>
  kv.openKeyspace("wallets", Wallet, { policy: { minShards: 2, maxShards: 2 } });

let cluster: TestCluster;
let callers: Record<"member" | "client", { kv: RaftKVFunctions; close(): Promise<void> }>;

beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 1, start: open });
  const member = cluster.nodes[0]!;
  callers = { member, client: await connect({ seeds: [member.address], logger: null }) };
});
afterAll(async () => {
  await callers.client.close();
  await cluster.close();
});

describe.each(["member", "client"] as const)("on a %s", (role) => {
  const setUp = async () => ({ kv: callers[role].kv, wallets: await open(callers[role]) });

  it("the methods are typed, see the transaction's writes, and commit together", async () => {
    const { kv, wallets } = await setUp();
    const key: [string, string] = [role, "ada"];
    const seen = await kv.transaction(async (tx) => {
      const { add, double, cents } = tx.at(wallets, key);
      key[1] = "bob";
      const results = [await cents(), await add(5), await double(), await cents()] as const;
      expect(await wallets.at([role, "ada"]).cents()).toBeUndefined();
      await tx.at(wallets, key).add(1);
      return results;
    });
    expectTypeOf(seen).toEqualTypeOf<
      readonly [number | undefined, number, number, number | undefined]
    >();
    expect(seen).toEqual([undefined, 5, 10, 10]);
    expect(await wallets.queryMany([[role, "ada"], key], "cents")).toEqual([10, 1]);
  });

  it("a method that throws undoes the others", async () => {
    const { kv, wallets } = await setUp();
    const transfer = kv.transaction(async (tx) => {
      await tx.at(wallets, [role, "payee"]).add(5);
      await tx.at(wallets, [role, "payer"]).add(-5);
    });
    await expect(transfer).rejects.toMatchObject({ code: "COMMAND_FAILED" });
    expect(await wallets.at([role, "payee"]).cents()).toBeUndefined();
  });

  it("misplaced arguments are refused with a remedy, and by the compiler", async () => {
    const { kv, wallets } = await setUp();
    const key: [string, string] = [role, "misplaced"];
    const mistakes: [(tx: Transaction) => unknown, RegExp][] = [
      // @ts-expect-error Options belong to the transaction.
      [(tx) => tx.at(wallets, key).add(1, { id: "a" }), /id to transaction\(\)/],
      // @ts-expect-error
      [(tx) => tx.at(wallets, key).cents(undefined, { timeout: 5 }), /id to transaction\(\)/],
      // @ts-expect-error It takes no argument.
      [(tx) => tx.at(wallets, key).double({ id: "a" }), /ignored\. Pass .* to transaction\(\)/],
      // @ts-expect-error
      [(tx) => tx.at(wallets, key).add(1, undefined, 2), /as one object or array/],
      // @ts-expect-error
      [(tx) => tx.at(wallets, key, 2).add(1), /parts of a key as one array/],
    ];
    for (const [mistake, message] of mistakes) {
      const refused = { code: "INVALID_OPTION", message: expect.stringMatching(message) };
      await expect(kv.transaction(mistake), String(mistake)).rejects.toMatchObject(refused);
    }
    // @ts-expect-error The key is a pair of strings.
    const badKey = kv.transaction((tx) => tx.at(wallets, {}).add(1));
    await expect(badKey).rejects.toMatchObject({ code: "INVALID_KEY" });
    expect(await wallets.at(key).cents()).toBeUndefined();
  });
});

it("tx.at needs a running transaction, and its node's handle to named functions", async () => {
  const { kv } = callers.member;
  const [own, foreign] = [await open(callers.member), await open(callers.client)];
  const plain = await kv.openKeyspace("plain", counterModule, { policy: { maxShards: 1 } });
  const store = await openStore({ kv });
  const ended = await kv.transaction((tx) => tx.at(own, ["a", "b"]));
  const mistakes: [(tx: Transaction) => unknown, string][] = [
    // @ts-expect-error
    [(tx) => tx.at("wallets", "a"), "tx.command and tx.query for a keyspace's name"],
    // @ts-expect-error
    [(tx) => tx.at(plain, "a"), "keyspace plain has another"],
    // @ts-expect-error
    [(tx) => tx.at(store, "a"), "store.in(tx)"],
    [(tx) => tx.at(foreign, ["a", "b"]).add(1), "opened on another node or client"],
    [() => ended.add(1), "the transaction has ended"],
  ];
  for (const [mistake, text] of mistakes) {
    const refused = { code: "INVALID_ARGUMENT", message: expect.stringContaining(text) };
    await expect(kv.transaction(mistake), String(mistake)).rejects.toMatchObject(refused);
  }
});
