/** A bank on a test cluster, and ways to stall its transactions. */
import { onTestFinished } from "vitest";
import {
  type CommandContext,
  defineValue,
  type RaftKVFunctions,
  type RaftOptions,
} from "../../../ts/index.ts";
import type { TransactionRequest } from "../../../ts/shard/protocol/transaction-messages.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../ts/tools/testing/index.ts";
import { gatewayCoreOf } from "../node/support/internals.ts";
import { eventually } from "../node/support/waiting.ts";

export const PATIENT = { timeout: 60_000 };

export const Account = defineValue({
  commands: {
    add: (balance: number | undefined, _size: number, _key: string, amount: number) => {
      const next = (balance ?? 0) + amount;
      if (next < 0) throw new RangeError("insufficient funds");
      return [next, 1, next, 8] as const;
    },
    close: () => ["closed", 1, undefined, 0] as const,
    expireIn: (
      balance: number | undefined,
      _size: number,
      _key: string,
      ms: number,
      context: CommandContext,
    ) => {
      context.endsAt = context.now + ms;
      return [true, 1, balance, 8] as const;
    },
  },
  queries: { balance: (balance: number) => [balance, 1] as const },
  version: 1,
});

export function openBank({ kv }: { kv: RaftKVFunctions }, name = "bank", options?: RaftOptions) {
  const shards = name === "bank" ? 4 : 1;
  return kv.openKeyspace(name, Account, null, { minShards: shards, maxShards: 16 }, options);
}

/** Starts nodes with the keyspaces "bank" (four shards) and "vault" (one shard, locked last). */
export async function startBank(nodes = 3, options?: RaftOptions) {
  const start = async (node: TestNode) => {
    await openBank(node, "bank", options);
    await openBank(node, "vault", options);
  };
  const cluster = await createTestCluster({ nodes, start, timeout: 60_000 });
  onTestFinished(() => cluster.close());
  await cluster.settled();
  const node = cluster.nodes[0] as TestNode;
  const [bank, vault] = [await openBank(node, "bank", options), await openBank(node, "vault")];
  return { cluster, node, kv: node.kv, bank, vault };
}

/** Holds back a node's outgoing requests of one type until `resume` is called. */
export function stall(node: Pick<TestNode, "kv" | "fleet">, type: TransactionRequest["type"]) {
  const router = gatewayCoreOf(node as TestNode).transactionRouter;
  const send = router.send.bind(router);
  let [reach, resume] = [() => {}, () => {}];
  const reached = new Promise<void>((resolve) => {
    reach = resolve;
  });
  const resumed = new Promise<void>((resolve) => {
    resume = resolve;
  });
  router.send = async (group, request, bytes) => {
    if (request.type === type) {
      reach();
      await resumed;
    }
    return send(group, request, bytes);
  };
  return { reached, resume };
}

/** Waits until no running node leads a shard with a locked key. */
export function waitUntilUnlocked({ nodes }: TestCluster): Promise<true> {
  const isFree = (node: TestNode) =>
    !node.running || gatewayCoreOf(node).keyspaces?.metrics.transactionLocks().lockedKeys === 0;
  return eventually("no locks", () => nodes.every(isFree) || undefined);
}
