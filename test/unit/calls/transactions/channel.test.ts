/** The transaction RPC. */
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, it, onTestFinished, vi } from "vitest";
import { RaftKVError } from "../../../../ts/base/errors.ts";
import { overloaded } from "../../../../ts/base/flow/budget.ts";
import type { Caller, NodeRpc, RpcMessage } from "../../../../ts/calls/rpc/node-rpc.ts";
import { TransactionChannel } from "../../../../ts/calls/transactions/channel.ts";
import {
  BUSY,
  DONE,
  type TransactionReply,
  UNKNOWN,
} from "../../../../ts/shard/protocol/transaction-messages.ts";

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

const MIB = 1024 * 1024;
const REQUEST = { type: "renew", request: 1 } as const;

/** Connects a channel to itself through `carry`, on a fake clock. Requests wait for `finish`. */
function loopback(carry = (message: RpcMessage): RpcMessage | Promise<RpcMessage> => message) {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
  const served: ((reply: TransactionReply) => void)[] = [];
  const unresponsive = vi.fn();
  let receive: (message: object, caller: Caller) => Promise<unknown>;
  const calls = {
    handle(_type: string, handler: typeof receive) {
      receive = handler;
    },
    call: (_node: number, message: RpcMessage, timeoutMs: number) =>
      new Promise((resolve, reject) => {
        setTimeout(() => reject(new RaftKVError("TIMEOUT", "no reply")), timeoutMs);
        const deliver = async () => receive(await carry(message), CALLER);
        deliver().then(resolve, reject);
      }),
  };
  const serve = () => new Promise<TransactionReply>((done) => served.push(done));
  const channel = new TransactionChannel(calls as unknown as NodeRpc, serve, unresponsive);
  const advance = async (milliseconds: number) => {
    for (let passed = 0; passed < milliseconds; passed += 100) {
      await nextTurn();
      await vi.advanceTimersByTimeAsync(100);
    }
  };
  const finish = () => served.splice(0).map((done) => done(DONE)).length;
  const send = (bytes = 0) => channel.send(1, 1, REQUEST, bytes);
  return { send, advance, finish, unresponsive };
}

it("waits for a request for as long as the leader is serving it", async () => {
  const { send, advance, finish } = loopback();
  const reply = send();
  await advance(20_000);
  finish();
  await advance(500);
  expect(await reply).toEqual(DONE);
});

it("gives up on a request that the leader does not confirm", async () => {
  const { send, advance } = loopback((message) => ({ ...message, inquiries: undefined }));
  const reply = send();
  await advance(5_000);
  expect(await reply).toEqual(UNKNOWN);
});

it("holds large requests back until earlier ones have arrived, but not small ones", async () => {
  let [carried, arrive] = [0, () => {}];
  const arrived = new Promise<void>((resolve) => {
    arrive = resolve;
  });
  const { send, advance, finish } = loopback((message) => {
    carried += (message.requests as unknown[]).length;
    return arrived.then(() => message);
  });
  const replies = [...Array.from({ length: 30 }, () => send(MIB)), send(100)];
  await advance(500);
  expect(carried).toBe(9);
  arrive();
  await advance(3_000);
  expect(finish()).toBe(31);
  await advance(500);
  expect(await Promise.all(replies)).toEqual(replies.map(() => DONE));
});

it("a full queue costs only the requests that met it, and does not blame the leader", async () => {
  let isFull = false;
  const { send, advance, finish, unresponsive } = loopback((message) => {
    if (isFull) throw overloaded("peer_queue", "retry later");
    return message;
  });
  const earlier = send();
  await advance(100);
  isFull = true;
  expect(await send()).toEqual(BUSY);
  await advance(500);
  isFull = false;
  finish();
  await advance(500);
  expect(await earlier).toEqual(DONE);
  expect(unresponsive).not.toHaveBeenCalled();
});

/** Carries messages to a leader whose event loop is blocked for the first `milliseconds`. */
function blockedFor(milliseconds: number): (message: RpcMessage) => Promise<RpcMessage> {
  let unblocked: Promise<void> | undefined;
  return (message) => {
    unblocked ??= new Promise((resolve) => setTimeout(resolve, milliseconds));
    return unblocked.then(() => message);
  };
}

it.each([0, 1])(
  "waits for a leader that is busy with a burst, after %i requests",
  async (ahead) => {
    const { send, advance, finish, unresponsive } = loopback(blockedFor(3_500));
    const replies = Array.from({ length: ahead }, () => send());
    await advance(100);
    replies.push(...Array.from({ length: 8_000 }, () => send()));
    await advance(5_000);
    expect(finish()).toBe(replies.length);
    await advance(500);
    expect(new Set(await Promise.all(replies))).toEqual(new Set([DONE]));
    expect(unresponsive).not.toHaveBeenCalled();
  },
);

it.each([
  [1, 1_200],
  [8_000, 5_200],
])("gives up on %i requests to a frozen leader within %i ms", async (count, limit) => {
  const { send, advance, unresponsive } = loopback(blockedFor(60_000));
  const replies: TransactionReply[] = [];
  for (let at = 0; at < count; at++) void send().then((reply) => replies.push(reply));
  await advance(limit);
  expect(replies).toEqual(Array(count).fill(UNKNOWN));
  expect(unresponsive).toHaveBeenCalled();
});
