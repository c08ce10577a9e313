/** The serving side of the transaction RPC. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, it } from "vitest";
import type { Caller, NodeRpc } from "../../../../ts/calls/rpc/node-rpc.ts";
import { TransactionChannel } from "../../../../ts/calls/transactions/channel.ts";
import { DONE, type TransactionReply } from "../../../../ts/shard/protocol/transaction-messages.ts";

const CALLER: Caller = { node: 2, incarnation: 1, isMember: true };

async function endTick(): Promise<void> {
  for (let hop = 0; hop < 20; hop++) await undefined;
}

it("delivers a reply to a caller that became idle and returned within one turn", async () => {
  const finish = new Map<number, (reply: TransactionReply) => void>();
  let receive: (message: object, caller: Caller) => Promise<unknown>;
  const calls = {
    handle(_type: string, handler: typeof receive) {
      receive = handler;
    },
  };
  const serve = (id: number) => new Promise<TransactionReply>((done) => finish.set(id, done));
  new TransactionChannel(calls as unknown as NodeRpc, serve, () => {});
  const call = (...ids: number[]) => receive({ requests: ids.map((id) => [id, id, {}]) }, CALLER);
  const reply = (id: number) => {
    finish.get(id)!(DONE);
    return endTick();
  };

  // The first reply schedules a flush for the end of the turn, which the second makes redundant.
  const first = call(1, 2);
  await reply(1);
  await reply(2);
  expect(await first).toHaveLength(2);
  const second = call(3, 4);
  await nextTurn();
  await reply(3);
  expect(await second).toEqual([[3, DONE]]);
  const poll = call();
  await reply(4);
  expect(await poll).toEqual([[4, DONE]]);
});
